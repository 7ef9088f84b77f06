-- What a note says about a batch (tenantfair_fold_batches). Its `delta` is also that of the batch's unfinished members.
ALTER TABLE tenantfair_pending
    ADD COLUMN batch_id  uuid,
    ADD COLUMN completed bigint,
    ADD COLUMN failed    bigint,
    ADD COLUMN cancelled bigint,
    -- Whether the transaction cancels the batch.
    ADD COLUMN cancels   boolean,
    -- The stage to which the transaction adds members.
    ADD COLUMN adds_to   integer;
