-- Notes the runs that were finished or revived, and whether that can have freed a slot. tenantfair_run_inserted explains
-- the notes.
--
-- Called for each row that counts, then for the statement. What is added up is in two transaction-local settings of the
-- domain, which a rollback to a savepoint takes back together with the rows: the kind and the scope of the last note, as
-- in `-:acme`, and what came of that kind since. That is noted when another comes or the statement ends; where a host's
-- trigger finishes runs in a statement that does not name finished_at, the fold finds it. A member of a batch
-- gets a note of its own, and so does a revived run, whose note names its queue.
CREATE OR REPLACE FUNCTION tenantfair_run_updated()
    RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
AS $tenantfair_run_updated$
DECLARE
    c_noted_scope CONSTANT text := 'tenantfair.noted_scope_' || 'tenantfair_run'::regclass::oid::text;
    c_delta_since CONSTANT text := 'tenantfair.delta_since_' || 'tenantfair_run'::regclass::oid::text;
    v_noted CONSTANT text := current_setting(c_noted_scope, true);
    v_since CONSTANT bigint := nullif(current_setting(c_delta_since, true), '')::bigint;
    v_delta bigint;
    v_kind  text;
    v_due   timestamptz;
    v_set   text;
BEGIN
    IF TG_RELID <> 'tenantfair_run'::regclass::oid THEN
        RAISE EXCEPTION '% fires for tenantfair_run alone', TG_NAME
            USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    IF TG_LEVEL = 'ROW' THEN
        IF NEW.tenant_id IS DISTINCT FROM OLD.tenant_id THEN
            RAISE EXCEPTION 'a run never changes its tenant'
                USING ERRCODE = 'integrity_constraint_violation';
        END IF;
        v_delta := (NEW.finished_at IS NULL)::integer - (OLD.finished_at IS NULL)::integer;
        v_kind := CASE
            WHEN coalesce(OLD.tenant_admitted_at, OLD.claimed_at, NEW.tenant_admitted_at, NEW.claimed_at) IS NOT NULL THEN '!:'
            WHEN v_delta > 0 THEN '+:'
            ELSE '-:'
        END;
        v_due := CASE v_kind WHEN '!:' THEN '-infinity' WHEN '+:' THEN transaction_timestamp() ELSE 'infinity' END;
        IF coalesce(OLD.batch_stage, NEW.batch_stage) IS NOT NULL THEN
            IF (NEW.batch_id, NEW.batch_stage) IS DISTINCT FROM (OLD.batch_id, OLD.batch_stage) THEN
                RAISE EXCEPTION 'a run never changes its batch or its stage'
                    USING ERRCODE = 'integrity_constraint_violation';
            END IF;
            IF v_delta = 0 AND (NEW.finished_at IS NULL OR NEW.status = OLD.status) THEN
                RETURN NULL;
            END IF;
            INSERT INTO tenantfair_pending (scope_key, delta, due_at, queue_name, batch_id, completed, failed, cancelled)
            VALUES (
                NEW.scope_key, v_delta, v_due, NEW.queue_name, NEW.batch_id,
                (NEW.status = 'completed')::integer - (OLD.status = 'completed')::integer,
                (NEW.status = 'failed')::integer - (OLD.status = 'failed')::integer,
                (NEW.status = 'cancelled')::integer - (OLD.status = 'cancelled')::integer
            );
            RETURN NULL;
        ELSIF v_kind = '+:' THEN
            INSERT INTO tenantfair_pending (scope_key, delta, due_at, queue_name) VALUES (NEW.scope_key, 1, v_due, NEW.queue_name);
            RETURN NULL;
        END IF;
        IF v_kind || NEW.scope_key = v_noted THEN
            v_set := set_config(c_delta_since, (coalesce(v_since, 0) + v_delta)::text, true);
            RETURN NULL;
        END IF;
        v_set := set_config(c_noted_scope, v_kind || NEW.scope_key, true);
    END IF;

    -- Settings first: an immediate constraint folds a note on the spot.
    IF v_since IS NOT NULL THEN
        v_set := set_config(c_delta_since, '', true);
        INSERT INTO tenantfair_pending (scope_key, delta, due_at)
        SELECT substr(v_noted, 3), v_since, 'infinity'
        WHERE v_since <> 0;
    END IF;
    IF TG_LEVEL = 'ROW' THEN
        INSERT INTO tenantfair_pending (scope_key, delta, gathers, due_at)
        VALUES (NEW.scope_key, v_delta, true, v_due);
    END IF;
    RETURN NULL;
END
$tenantfair_run_updated$;

-- PostgreSQL parses this condition again for each claim and heartbeat, so it is kept short.
CREATE OR REPLACE TRIGGER tenantfair_run_updated
    AFTER UPDATE ON tenantfair_run
    FOR EACH ROW
    WHEN (
        (NEW.finished_at IS NULL) <> (OLD.finished_at IS NULL)
        OR NEW.tenant_id IS DISTINCT FROM OLD.tenant_id
        OR coalesce(OLD.batch_stage, NEW.batch_stage) IS NOT NULL
    )
    EXECUTE FUNCTION tenantfair_run_updated();

CREATE OR REPLACE TRIGGER tenantfair_run_updated_end
    AFTER UPDATE OF finished_at ON tenantfair_run
    FOR EACH STATEMENT
    EXECUTE FUNCTION tenantfair_run_updated();
