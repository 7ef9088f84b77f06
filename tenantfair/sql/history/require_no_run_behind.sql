-- Refuses the way back to a schema without serial keys while a run would wait there for ever.
DO $$
BEGIN
    IF EXISTS (SELECT FROM tenantfair_run WHERE serial_key IS NOT NULL AND finished_at IS NULL AND key_held_since IS NULL) THEN
        RAISE EXCEPTION 'runs wait for their serial keys; let them finish or cancel them first'
            USING ERRCODE = 'object_not_in_prerequisite_state';
    END IF;
END
$$;
