-- What a fresh install consists of. Written by `make snapshot`; do not edit.

CREATE TABLE tenantfair_absorbed (
    id bigint GENERATED ALWAYS AS IDENTITY NOT NULL,
    xid xid8 DEFAULT pg_current_xact_id() NOT NULL,
    scope_key text COLLATE "C" NOT NULL,
    unique_key text COLLATE "C" NOT NULL,
    task_path text NOT NULL,
    run jsonb NOT NULL,
    keyless_run bigint,
    CONSTRAINT tenantfair_absorbed_pkey PRIMARY KEY (id)
) WITH (autovacuum_vacuum_scale_factor=0, autovacuum_vacuum_threshold=1000, vacuum_truncate=off);
CREATE UNIQUE INDEX tenantfair_absorbed_key ON tenantfair_absorbed USING btree (scope_key, unique_key, task_path, xid);
CREATE CONSTRAINT TRIGGER tenantfair_debounce AFTER INSERT OR UPDATE ON tenantfair_absorbed DEFERRABLE INITIALLY DEFERRED FOR EACH ROW WHEN ((new.keyless_run IS NOT NULL)) EXECUTE FUNCTION tenantfair_debounce();
COMMENT ON TABLE tenantfair_absorbed IS 'enqueues with a taken unique key that no start has seen yet';

CREATE TABLE tenantfair_activitybucket (
    seconds integer NOT NULL,
    start timestamp with time zone NOT NULL,
    starts bigint NOT NULL,
    completed bigint NOT NULL,
    failed bigint NOT NULL,
    retried bigint NOT NULL,
    total_wait double precision NOT NULL,
    max_wait double precision NOT NULL,
    CONSTRAINT tenantfair_activitybucket_pkey PRIMARY KEY (seconds, start)
);

CREATE TABLE tenantfair_alarm (
    ring_position bigint NOT NULL,
    scope_key text COLLATE "C" NOT NULL,
    due_at timestamp with time zone,
    claimed_at timestamp with time zone,
    is_limited boolean DEFAULT false NOT NULL,
    recheck_since timestamp with time zone
) WITH (autovacuum_vacuum_scale_factor=0.01, autovacuum_vacuum_threshold=1000, vacuum_truncate=off);
CREATE INDEX tenantfair_alarm_claimed ON tenantfair_alarm USING btree (claimed_at) WHERE (claimed_at IS NOT NULL);
CREATE INDEX tenantfair_alarm_due ON tenantfair_alarm USING btree (due_at) WHERE (due_at IS NOT NULL);
CREATE INDEX tenantfair_alarm_recheck ON tenantfair_alarm USING btree (recheck_since) WHERE (recheck_since IS NOT NULL);
CREATE INDEX tenantfair_alarm_ring ON tenantfair_alarm USING btree (ring_position) WITH (deduplicate_items=off) WITH (deduplicate_items=off);

CREATE TABLE tenantfair_auditentry (
    id uuid DEFAULT tenantfair_new_run_id() NOT NULL,
    at timestamp with time zone DEFAULT statement_timestamp() NOT NULL,
    actor text NOT NULL,
    action text NOT NULL,
    scope_key text COLLATE "C",
    before jsonb NOT NULL,
    after jsonb NOT NULL,
    CONSTRAINT tenantfair_auditentry_pkey PRIMARY KEY (id)
);
CREATE INDEX tenantfair_audit_tenant ON tenantfair_auditentry USING btree (scope_key, at, id);
CREATE INDEX tenantfair_audit_time ON tenantfair_auditentry USING btree (at, id);

CREATE TABLE tenantfair_batch (
    batch_id uuid NOT NULL,
    scope_key text COLLATE "C" NOT NULL,
    unfinished bigint DEFAULT 0 NOT NULL,
    completed bigint DEFAULT 0 NOT NULL,
    failed bigint DEFAULT 0 NOT NULL,
    cancelled bigint DEFAULT 0 NOT NULL,
    stage integer DEFAULT 0 NOT NULL,
    stages jsonb DEFAULT '[]'::jsonb NOT NULL,
    on_failure jsonb,
    allow_failures boolean DEFAULT false NOT NULL,
    notifies boolean DEFAULT true NOT NULL,
    stage_error text,
    enqueued_at timestamp with time zone DEFAULT statement_timestamp() NOT NULL,
    reported_at timestamp with time zone,
    cancelled_at timestamp with time zone,
    finished_at timestamp with time zone,
    moving_from text,
    moving_to text,
    CONSTRAINT tenantfair_batch_pkey PRIMARY KEY (batch_id)
) WITH (fillfactor=50, vacuum_truncate=off);
CREATE INDEX tenantfair_batch_ended ON tenantfair_batch USING btree (finished_at, batch_id) WHERE (finished_at IS NOT NULL);
CREATE INDEX tenantfair_batch_open ON tenantfair_batch USING btree (scope_key) WHERE (finished_at IS NULL);
CREATE INDEX tenantfair_batch_state ON tenantfair_batch USING btree ((
CASE
    WHEN (cancelled_at IS NOT NULL) THEN 'cancelled'::text
    WHEN (finished_at IS NULL) THEN 'open'::text
    WHEN (stage_error IS NOT NULL) THEN 'failed'::text
    WHEN ((NOT allow_failures) AND ((failed > 0) OR (cancelled > 0))) THEN 'failed'::text
    ELSE 'completed'::text
END), enqueued_at, batch_id);
CREATE INDEX tenantfair_batch_tenant ON tenantfair_batch USING btree (scope_key, enqueued_at, batch_id);
CREATE INDEX tenantfair_batch_tenant_state ON tenantfair_batch USING btree (scope_key, (
CASE
    WHEN (cancelled_at IS NOT NULL) THEN 'cancelled'::text
    WHEN (finished_at IS NULL) THEN 'open'::text
    WHEN (stage_error IS NOT NULL) THEN 'failed'::text
    WHEN ((NOT allow_failures) AND ((failed > 0) OR (cancelled > 0))) THEN 'failed'::text
    ELSE 'completed'::text
END), enqueued_at, batch_id);
CREATE INDEX tenantfair_batch_time ON tenantfair_batch USING btree (enqueued_at, batch_id);

CREATE TABLE tenantfair_cursor (
    queues text[] NOT NULL,
    ring_position bigint NOT NULL,
    laps bigint NOT NULL,
    lap_end bigint,
    turn_used integer NOT NULL,
    CONSTRAINT tenantfair_cursor_pkey PRIMARY KEY (queues)
) WITH (autovacuum_vacuum_scale_factor=0, autovacuum_vacuum_threshold=200, fillfactor=10);

CREATE TABLE tenantfair_failurebucket (
    seconds integer NOT NULL,
    start timestamp with time zone NOT NULL,
    task_path text COLLATE "C" NOT NULL,
    error_class text COLLATE "C" NOT NULL,
    count bigint NOT NULL,
    last_at timestamp with time zone NOT NULL,
    CONSTRAINT tenantfair_failurebucket_pkey PRIMARY KEY (seconds, start, task_path, error_class)
);

CREATE TABLE tenantfair_nudge (
    ring_position bigint NOT NULL,
    scope_key text COLLATE "C" NOT NULL,
    queue_name text DEFAULT ''::text NOT NULL
) WITH (autovacuum_vacuum_scale_factor=0, autovacuum_vacuum_threshold=1000, vacuum_truncate=off);
CREATE INDEX tenantfair_nudge_queue ON tenantfair_nudge USING btree (queue_name, ring_position) WITH (deduplicate_items=off) WHERE (queue_name IS NOT NULL) WITH (deduplicate_items=off);
CREATE INDEX tenantfair_nudge_ring ON tenantfair_nudge USING btree (ring_position) WITH (deduplicate_items=off) WHERE (ring_position > 0) WITH (deduplicate_items=off);

CREATE TABLE tenantfair_partition (
    scope_key text COLLATE "C" NOT NULL,
    max_active integer,
    partition_version bigint DEFAULT 0 NOT NULL,
    admission_epoch bigint DEFAULT 0 NOT NULL,
    created_at timestamp with time zone DEFAULT statement_timestamp() NOT NULL,
    updated_at timestamp with time zone DEFAULT statement_timestamp() NOT NULL,
    bucket_empty_at timestamp with time zone,
    burst integer,
    group_key text COLLATE "C",
    joined_turn bigint DEFAULT 0 NOT NULL,
    lent_at timestamp with time zone,
    member_turn bigint DEFAULT 0 NOT NULL,
    paused boolean DEFAULT false NOT NULL,
    queue_turns jsonb,
    rate text,
    rate_micros bigint,
    weight smallint DEFAULT 1 NOT NULL,
    moved_to text,
    moving_from text,
    own_pause boolean,
    move_state jsonb,
    max_backlog integer,
    paused_until timestamp with time zone,
    isolation jsonb,
    CONSTRAINT tenantfair_partition_cap CHECK ((max_active >= 1)),
    CONSTRAINT tenantfair_partition_counters CHECK (((admission_epoch >= 0) AND (partition_version >= 0))),
    CONSTRAINT tenantfair_partition_parent FOREIGN KEY (group_key, group_key) REFERENCES tenantfair_partition(scope_key, group_key) DEFERRABLE INITIALLY DEFERRED,
    CONSTRAINT tenantfair_partition_pkey PRIMARY KEY (scope_key),
    CONSTRAINT tenantfair_partition_group UNIQUE (scope_key, group_key)
) WITH (autovacuum_vacuum_scale_factor=0.02, fillfactor=50);
CREATE INDEX tenantfair_partition_isolated ON tenantfair_partition USING btree (scope_key) WHERE (isolation IS NOT NULL);
CREATE INDEX tenantfair_partition_members ON tenantfair_partition USING btree (group_key, member_turn, scope_key) WHERE (group_key IS NOT NULL);
CREATE INDEX tenantfair_partition_moved ON tenantfair_partition USING btree (scope_key) WHERE (moved_to IS NOT NULL);
CREATE INDEX tenantfair_partition_override ON tenantfair_partition USING btree (scope_key) WHERE (max_active IS NOT NULL);
CREATE INDEX tenantfair_partition_pause_end ON tenantfair_partition USING btree (paused_until) WHERE (paused_until IS NOT NULL);
CREATE INDEX tenantfair_partition_paused ON tenantfair_partition USING btree (scope_key) WHERE paused;
CREATE INDEX tenantfair_partition_turns ON tenantfair_partition USING btree (group_key, jsonb_path_query_first(queue_turns, '$.*?(!(@ < $.*))'::jsonpath)) WHERE (queue_turns IS NOT NULL);
CREATE TRIGGER tenantfair_drop_pause_end BEFORE UPDATE OF paused, moved_to ON tenantfair_partition FOR EACH ROW WHEN (((new.paused_until = old.paused_until) AND (NOT ((old.moving_from IS NOT NULL) AND (num_nonnulls(new.moving_from, new.moved_to) = 0))))) EXECUTE FUNCTION tenantfair_drop_pause_end();
CREATE TRIGGER tenantfair_partition_audit AFTER UPDATE OF max_active, weight, rate, burst, paused, paused_until, group_key, max_backlog ON tenantfair_partition FOR EACH ROW EXECUTE FUNCTION tenantfair_audit('limits', 'max_active', 'weight', 'rate', 'burst', 'paused', 'paused_until', 'own_pause', 'group_key', 'max_backlog');
CREATE TRIGGER tenantfair_partition_audit_insert AFTER INSERT ON tenantfair_partition FOR EACH ROW WHEN (((num_nonnulls(new.max_active, new.rate, new.burst, new.group_key, new.max_backlog) > 0) OR (new.weight <> 1) OR new.paused)) EXECUTE FUNCTION tenantfair_audit('limits', 'max_active', 'weight', 'rate', 'burst', 'paused', 'paused_until', 'group_key', 'max_backlog');
CREATE TRIGGER tenantfair_partition_changed AFTER INSERT OR UPDATE OF max_active, weight, rate, rate_micros, burst, paused, group_key, max_backlog ON tenantfair_partition FOR EACH ROW EXECUTE FUNCTION tenantfair_partition_changed();
CREATE TRIGGER tenantfair_partition_deleted AFTER DELETE ON tenantfair_partition FOR EACH ROW EXECUTE FUNCTION tenantfair_forget_absorbed();
CREATE TRIGGER tenantfair_partition_held BEFORE UPDATE OF paused ON tenantfair_partition FOR EACH ROW WHEN (((num_nonnulls(old.moved_to, old.moving_from) > 0) AND (num_nonnulls(new.moved_to, new.moving_from) > 0))) EXECUTE FUNCTION tenantfair_partition_held();
CREATE TRIGGER tenantfair_partition_schedule AFTER INSERT ON tenantfair_partition FOR EACH ROW EXECUTE FUNCTION tenantfair_partition_schedule();
CREATE TRIGGER tenantfair_shipment_guard BEFORE UPDATE OF move_state, moved_to ON tenantfair_partition FOR EACH ROW WHEN ((new.move_state ?| ARRAY['batch'::text, 'batches'::text])) EXECUTE FUNCTION tenantfair_shipment_guard();

CREATE UNLOGGED TABLE tenantfair_pending (
    xid xid8 DEFAULT pg_current_xact_id() NOT NULL,
    opens boolean DEFAULT 
CASE
    WHEN (current_setting(('tenantfair.fold_opened_'::text || (('tenantfair_run'::regclass)::oid)::text), true) = (pg_current_xact_id())::text) THEN false
    ELSE (set_config(('tenantfair.fold_opened_'::text || (('tenantfair_run'::regclass)::oid)::text), (pg_current_xact_id())::text, true) IS NOT NULL)
END NOT NULL,
    scope_key text COLLATE "C" NOT NULL,
    delta bigint NOT NULL,
    gathers boolean DEFAULT false NOT NULL,
    due_at timestamp with time zone DEFAULT '-infinity'::timestamp with time zone NOT NULL,
    place bigint DEFAULT nextval('tenantfair_pending_place'::regclass),
    total bigint,
    batch_id uuid,
    completed bigint,
    failed bigint,
    cancelled bigint,
    cancels boolean,
    adds_to integer
) WITH (autovacuum_analyze_threshold=2147483647, autovacuum_vacuum_cost_delay=0, autovacuum_vacuum_scale_factor=0, autovacuum_vacuum_threshold=1000, vacuum_truncate=off);
CREATE INDEX tenantfair_pending_xid ON tenantfair_pending USING btree (xid, scope_key, place);
CREATE CONSTRAINT TRIGGER tenantfair_pending_fold AFTER INSERT ON tenantfair_pending DEFERRABLE INITIALLY DEFERRED FOR EACH ROW WHEN (new.opens) EXECUTE FUNCTION tenantfair_pending_fold();
COMMENT ON TABLE tenantfair_pending IS 'deltas of open transactions, folded into tenantfair_schedule at commit';

CREATE TABLE tenantfair_periodictask (
    id bigint GENERATED BY DEFAULT AS IDENTITY NOT NULL,
    tenant text COLLATE "C" NOT NULL,
    name character varying(200) NOT NULL,
    task text NOT NULL,
    cron text NOT NULL,
    every integer,
    timezone text NOT NULL,
    missed text NOT NULL,
    args jsonb NOT NULL,
    kwargs jsonb NOT NULL,
    enabled boolean NOT NULL,
    open_from timestamp with time zone DEFAULT statement_timestamp() NOT NULL,
    check_at timestamp with time zone DEFAULT statement_timestamp() NOT NULL,
    last_tick_at timestamp with time zone,
    last_error text NOT NULL,
    last_runs jsonb,
    found_at timestamp with time zone,
    CONSTRAINT tenantfair_periodictask_every_check CHECK ((every >= 0)),
    CONSTRAINT tenantfair_periodictask_pkey PRIMARY KEY (id),
    CONSTRAINT tenantfair_periodic_name UNIQUE (tenant, name)
);
CREATE INDEX tenantfair_periodic_due ON tenantfair_periodictask USING btree (check_at) WHERE enabled;
CREATE INDEX tenantfair_periodic_error ON tenantfair_periodictask USING btree (id) WHERE (enabled AND (NOT (last_error = ''::text)));
CREATE INDEX tenantfair_periodic_turn ON tenantfair_periodictask USING btree (tenant, check_at) WHERE enabled;

CREATE TABLE tenantfair_periodictick (
    name text NOT NULL,
    last_tick_at timestamp with time zone,
    schedules jsonb NOT NULL,
    absent jsonb,
    progress jsonb,
    last_error text,
    last_runs jsonb,
    CONSTRAINT tenantfair_periodictick_pkey PRIMARY KEY (name)
);
CREATE INDEX tenantfair_periodictick_name_99e7d74f_like ON tenantfair_periodictick USING btree (name text_pattern_ops);

CREATE TABLE tenantfair_policy (
    id smallint DEFAULT 1 NOT NULL,
    admission_mode character varying(16) DEFAULT 'legacy'::character varying NOT NULL,
    max_active integer,
    configured_max_active integer,
    lease_seconds integer DEFAULT 60 NOT NULL,
    max_attempts integer DEFAULT 5 NOT NULL,
    scan_budget integer DEFAULT 32 NOT NULL,
    policy_version bigint DEFAULT 0 NOT NULL,
    scan_ring_position bigint DEFAULT 0 NOT NULL,
    scan_laps bigint DEFAULT 0 NOT NULL,
    scan_fruitless smallint DEFAULT 0 NOT NULL,
    initialized_at timestamp with time zone,
    updated_at timestamp with time zone DEFAULT statement_timestamp() NOT NULL,
    burst integer,
    paused boolean DEFAULT false NOT NULL,
    paused_queues jsonb DEFAULT '[]'::jsonb NOT NULL,
    queue_caps jsonb DEFAULT '{}'::jsonb NOT NULL,
    rate text,
    rate_micros bigint,
    scan_lap_end bigint,
    scan_turn_used integer DEFAULT 0 NOT NULL,
    share text DEFAULT 'starts'::text NOT NULL,
    lease_recovery text DEFAULT 'automatic'::text NOT NULL,
    reaper_enabled boolean DEFAULT false NOT NULL,
    reaper_dry_run_only boolean DEFAULT true NOT NULL,
    paused_tasks jsonb DEFAULT '[]'::jsonb NOT NULL,
    settings_digest text,
    settings_history jsonb,
    leases_spared_up_to timestamp with time zone,
    CONSTRAINT tenantfair_policy_shape CHECK (tenantfair_policy_shape(id, (admission_mode)::text, max_active, configured_max_active, lease_seconds, max_attempts, scan_budget, policy_version, scan_ring_position, scan_laps, scan_fruitless, initialized_at)),
    CONSTRAINT tenantfair_policy_pkey PRIMARY KEY (id)
) WITH (autovacuum_vacuum_scale_factor=0, autovacuum_vacuum_threshold=200, fillfactor=10);
CREATE TRIGGER tenantfair_policy_audit AFTER UPDATE OF admission_mode, max_active, lease_seconds, max_attempts, scan_budget, share, rate, burst, queue_caps, paused, paused_queues, paused_tasks, lease_recovery, reaper_enabled, reaper_dry_run_only ON tenantfair_policy FOR EACH ROW EXECUTE FUNCTION tenantfair_audit('policy', 'admission_mode', 'max_active', 'lease_seconds', 'max_attempts', 'scan_budget', 'share', 'rate', 'burst', 'queue_caps', 'paused', 'paused_queues', 'paused_tasks', 'lease_recovery', 'reaper_enabled', 'reaper_dry_run_only');
CREATE TRIGGER tenantfair_policy_changed AFTER INSERT OR UPDATE OF admission_mode, max_active, share, rate, rate_micros, burst, paused_queues, queue_caps, lease_recovery ON tenantfair_policy FOR EACH ROW EXECUTE FUNCTION tenantfair_policy_changed();

CREATE TABLE tenantfair_progress (
    claim_token uuid NOT NULL,
    run_id uuid NOT NULL,
    done bigint NOT NULL,
    total bigint,
    message text NOT NULL,
    detail text,
    CONSTRAINT tenantfair_progress_pkey PRIMARY KEY (claim_token)
) WITH (autovacuum_vacuum_scale_factor=0, autovacuum_vacuum_threshold=1000, fillfactor=50, vacuum_truncate=off);

CREATE TABLE tenantfair_roster (
    group_key text COLLATE "C" NOT NULL,
    scope_key text COLLATE "C" NOT NULL,
    is_queued boolean DEFAULT false NOT NULL,
    queue_name text,
    due_at timestamp with time zone,
    ready_at timestamp with time zone,
    reason text,
    claimed_at timestamp with time zone,
    line bigint,
    queue_sets text[],
    is_for_rest boolean,
    turn bigint,
    holds_slots boolean DEFAULT false NOT NULL
) WITH (autovacuum_vacuum_scale_factor=0.01, autovacuum_vacuum_threshold=1000, vacuum_truncate=off);
CREATE INDEX tenantfair_roster_claimed ON tenantfair_roster USING btree (group_key, claimed_at) WITH (deduplicate_items=off) WHERE (claimed_at IS NOT NULL) WITH (deduplicate_items=off);
CREATE INDEX tenantfair_roster_limited ON tenantfair_roster USING btree (group_key, due_at) WITH (deduplicate_items=off) WHERE (reason IS NOT NULL) WITH (deduplicate_items=off);
CREATE INDEX tenantfair_roster_line ON tenantfair_roster USING btree (group_key, line, is_queued, queue_name, turn, scope_key) WITH (deduplicate_items=off) WHERE (line IS NOT NULL) WITH (deduplicate_items=off);
CREATE INDEX tenantfair_roster_member ON tenantfair_roster USING btree (group_key, scope_key) WITH (deduplicate_items=off) WHERE (num_nulls(scope_key) = 0) WITH (deduplicate_items=off);
CREATE INDEX tenantfair_roster_slots ON tenantfair_roster USING btree (group_key, scope_key) WHERE holds_slots;
CREATE INDEX tenantfair_roster_timer ON tenantfair_roster USING btree (group_key, is_queued, ready_at) WITH (deduplicate_items=off) WHERE ((line IS NULL) AND (ready_at IS NOT NULL)) WITH (deduplicate_items=off);

CREATE TABLE tenantfair_run (
    id bigint GENERATED BY DEFAULT AS IDENTITY NOT NULL,
    run_id uuid DEFAULT tenantfair_new_run_id() NOT NULL,
    claim_attempts integer DEFAULT 0 NOT NULL,
    claim_abandons integer DEFAULT 0 NOT NULL,
    checkpoint_seq bigint DEFAULT 0 NOT NULL,
    failures integer DEFAULT 0 NOT NULL,
    retry_limit smallint DEFAULT 3 NOT NULL,
    enqueued_at timestamp with time zone DEFAULT statement_timestamp() NOT NULL,
    updated_at timestamp with time zone DEFAULT statement_timestamp() NOT NULL,
    wake_at timestamp with time zone,
    claimed_at timestamp with time zone,
    tenant_admitted_at timestamp with time zone,
    claim_token uuid,
    started_at timestamp with time zone,
    last_attempted_at timestamp with time zone,
    poisoned_at timestamp with time zone,
    finished_at timestamp with time zone,
    status text DEFAULT 'running'::text NOT NULL,
    tenant_id text COLLATE "C",
    scope_key text COLLATE "C" GENERATED ALWAYS AS (COALESCE(tenant_id, ''::text)) STORED,
    task_path text NOT NULL,
    queue_name text DEFAULT 'default'::text NOT NULL,
    backend text DEFAULT 'default'::text NOT NULL,
    claimed_by text,
    poison_reason text,
    args jsonb DEFAULT '[]'::jsonb NOT NULL,
    kwargs jsonb DEFAULT '{}'::jsonb NOT NULL,
    state jsonb,
    result jsonb,
    pending_signals jsonb DEFAULT '[]'::jsonb NOT NULL,
    errors jsonb DEFAULT '[]'::jsonb NOT NULL,
    worker_ids jsonb DEFAULT '[]'::jsonb NOT NULL,
    priority smallint DEFAULT 0 NOT NULL,
    trace_context text,
    moving_to text,
    unique_key text COLLATE "C",
    tick timestamp with time zone,
    expires_at timestamp with time zone,
    batch_id uuid,
    batch_stage integer,
    debounce_key text COLLATE "C",
    paused_due_at timestamp with time zone,
    past_failures integer,
    CONSTRAINT tenantfair_run_shape CHECK (tenantfair_run_shape(tenant_id, status, wake_at, claim_token, claimed_at, tenant_admitted_at, poisoned_at, poison_reason, finished_at, claim_attempts, claim_abandons, failures, checkpoint_seq, retry_limit)),
    CONSTRAINT tenantfair_run_pkey PRIMARY KEY (id) WITH (fillfactor=50),
    CONSTRAINT tenantfair_run_run_id_key UNIQUE (run_id) WITH (fillfactor=50)
) WITH (autovacuum_vacuum_scale_factor=0.01, autovacuum_vacuum_threshold=1000, toast_tuple_target=768);
CREATE INDEX tenantfair_run_batch ON tenantfair_run USING btree (batch_id, id) WHERE (batch_id IS NOT NULL);
CREATE INDEX tenantfair_run_batch_open ON tenantfair_run USING btree (batch_id, poisoned_at, wake_at, claimed_at) WHERE ((batch_stage IS NOT NULL) AND (finished_at IS NULL));
CREATE INDEX tenantfair_run_batch_prunable ON tenantfair_run USING btree (batch_id, status, id) WHERE ((batch_id IS NOT NULL) AND ((finished_at IS NOT NULL) OR (batch_stage IS NULL)));
CREATE INDEX tenantfair_run_cancelled ON tenantfair_run USING btree (id) WHERE (status = 'cancelled'::text);
CREATE INDEX tenantfair_run_claimed ON tenantfair_run USING btree (scope_key, claimed_at, id) INCLUDE (tenant_admitted_at) WHERE (claim_token IS NOT NULL);
CREATE INDEX tenantfair_run_debounced ON tenantfair_run USING btree (debounce_key, scope_key, task_path) WHERE ((debounce_key IS NOT NULL) AND (finished_at IS NULL));
CREATE INDEX tenantfair_run_due ON tenantfair_run USING btree (wake_at, id) WHERE ((status = 'running'::text) AND (wake_at IS NOT NULL));
CREATE INDEX tenantfair_run_expiring ON tenantfair_run USING btree (scope_key, expires_at) WHERE ((expires_at IS NOT NULL) AND (finished_at IS NULL) AND (started_at IS NULL));
CREATE INDEX tenantfair_run_failed ON tenantfair_run USING btree (id) WHERE (status = 'failed'::text);
CREATE INDEX tenantfair_run_failures ON tenantfair_run USING btree (COALESCE(finished_at, poisoned_at), id) WHERE ((status = 'failed'::text) OR (poisoned_at IS NOT NULL));
CREATE INDEX tenantfair_run_finished ON tenantfair_run USING btree (finished_at, id) WHERE (finished_at IS NOT NULL);
CREATE INDEX tenantfair_run_history ON tenantfair_run USING btree (scope_key, id) WHERE (finished_at IS NOT NULL);
CREATE INDEX tenantfair_run_lane ON tenantfair_run USING btree (scope_key, queue_name, priority, wake_at, id) WHERE ((num_nulls(tenant_admitted_at) = 1) AND (wake_at IS NOT NULL));
CREATE INDEX tenantfair_run_next_expiry ON tenantfair_run USING btree (expires_at) WHERE ((num_nonnulls(started_at, finished_at, moving_to) = 0) AND (expires_at IS NOT NULL));
CREATE INDEX tenantfair_run_poisoned ON tenantfair_run USING btree (scope_key, id) WHERE (poisoned_at IS NOT NULL);
CREATE INDEX tenantfair_run_prunable ON tenantfair_run USING btree (status, (finished_at AT TIME ZONE 'UTC'::text), id) WHERE ((batch_id IS NULL) AND (finished_at IS NOT NULL));
CREATE INDEX tenantfair_run_queued ON tenantfair_run USING btree (scope_key, wake_at, id) INCLUDE (claim_attempts) WHERE ((tenant_admitted_at IS NULL) AND (wake_at IS NOT NULL));
CREATE INDEX tenantfair_run_ready ON tenantfair_run USING btree (scope_key, wake_at, id) WHERE ((tenant_admitted_at IS NOT NULL) AND (wake_at IS NOT NULL));
CREATE INDEX tenantfair_run_repeating ON tenantfair_run USING btree (scope_key, id) WHERE (((failures > (COALESCE(past_failures, 0) + 3)) OR (claim_abandons > 0)) AND (poisoned_at IS NULL) AND (status = 'running'::text));
CREATE INDEX tenantfair_run_scope_failures ON tenantfair_run USING btree (scope_key, COALESCE(finished_at, poisoned_at), id) WHERE ((status = 'failed'::text) OR (poisoned_at IS NOT NULL));
CREATE INDEX tenantfair_run_task_failures ON tenantfair_run USING btree ("left"(task_path, 255), COALESCE(finished_at, poisoned_at), id) WHERE ((status = 'failed'::text) OR (poisoned_at IS NOT NULL));
CREATE UNIQUE INDEX tenantfair_run_unique_key ON tenantfair_run USING btree (unique_key, scope_key, task_path) WHERE ((finished_at IS NULL) AND (unique_key IS NOT NULL));
CREATE INDEX tenantfair_run_unsuccessful ON tenantfair_run USING btree (scope_key, status, id) WHERE (status = ANY (ARRAY['failed'::text, 'cancelled'::text]));
CREATE INDEX tenantfair_run_waiting ON tenantfair_run USING btree (scope_key, id) WHERE (status = 'waiting'::text);
CREATE TRIGGER tenantfair_keyed_run_changed AFTER DELETE OR UPDATE OF claim_token, moving_to ON tenantfair_run FOR EACH ROW WHEN (((old.unique_key IS NOT NULL) AND (old.finished_at IS NULL) AND (old.moving_to IS NULL))) EXECUTE FUNCTION tenantfair_forget_absorbed();
CREATE TRIGGER tenantfair_run_changed AFTER UPDATE ON tenantfair_run FOR EACH ROW WHEN ((((new.claim_token IS NULL) AND (new.finished_at IS NULL)) OR (new.claimed_at < old.claimed_at))) EXECUTE FUNCTION tenantfair_run_changed();
CREATE TRIGGER tenantfair_run_deleted AFTER DELETE ON tenantfair_run REFERENCING OLD TABLE AS old_runs FOR EACH STATEMENT EXECUTE FUNCTION tenantfair_run_deleted();
CREATE TRIGGER tenantfair_run_inserted AFTER INSERT ON tenantfair_run REFERENCING NEW TABLE AS new_runs FOR EACH STATEMENT EXECUTE FUNCTION tenantfair_run_inserted();
CREATE TRIGGER tenantfair_run_truncate_guard AFTER TRUNCATE ON tenantfair_run FOR EACH STATEMENT EXECUTE FUNCTION tenantfair_truncate_guard();
CREATE TRIGGER tenantfair_run_truncated AFTER TRUNCATE ON tenantfair_run FOR EACH STATEMENT EXECUTE FUNCTION tenantfair_forget_absorbed();
CREATE TRIGGER tenantfair_run_updated AFTER UPDATE ON tenantfair_run FOR EACH ROW WHEN ((((new.finished_at IS NULL) <> (old.finished_at IS NULL)) OR (new.tenant_id IS DISTINCT FROM old.tenant_id) OR (COALESCE(old.batch_stage, new.batch_stage) IS NOT NULL))) EXECUTE FUNCTION tenantfair_run_updated();
CREATE TRIGGER tenantfair_run_updated_end AFTER UPDATE OF finished_at ON tenantfair_run FOR EACH STATEMENT EXECUTE FUNCTION tenantfair_run_updated();

CREATE TABLE tenantfair_schedule (
    scope_key text COLLATE "C" NOT NULL,
    ring_position bigint GENERATED ALWAYS AS IDENTITY NOT NULL,
    unfinished_count bigint DEFAULT 0 NOT NULL,
    in_ring boolean GENERATED ALWAYS AS ((unfinished_count > 0)) STORED,
    CONSTRAINT tenantfair_schedule_count CHECK ((unfinished_count >= 0)),
    CONSTRAINT tenantfair_schedule_position CHECK ((ring_position > 0)),
    CONSTRAINT tenantfair_schedule_partition FOREIGN KEY (scope_key) REFERENCES tenantfair_partition(scope_key) ON DELETE CASCADE,
    CONSTRAINT tenantfair_schedule_pkey PRIMARY KEY (scope_key),
    CONSTRAINT tenantfair_schedule_ring_position_key UNIQUE (ring_position)
) WITH (autovacuum_vacuum_scale_factor=0.02, fillfactor=50);
CREATE INDEX tenantfair_schedule_ring ON tenantfair_schedule USING btree (ring_position) INCLUDE (scope_key) WHERE in_ring;
CREATE TRIGGER tenantfair_ring_truncated AFTER TRUNCATE ON tenantfair_schedule FOR EACH STATEMENT EXECUTE FUNCTION tenantfair_ring_truncated();
CREATE TRIGGER tenantfair_schedule_guard_delete BEFORE DELETE ON tenantfair_schedule FOR EACH ROW EXECUTE FUNCTION tenantfair_schedule_guard();
CREATE TRIGGER tenantfair_schedule_guard_insert BEFORE INSERT ON tenantfair_schedule FOR EACH ROW WHEN ((new.unfinished_count <> 0)) EXECUTE FUNCTION tenantfair_schedule_guard();
CREATE TRIGGER tenantfair_schedule_guard_update BEFORE UPDATE ON tenantfair_schedule FOR EACH ROW WHEN (((new.scope_key IS DISTINCT FROM old.scope_key) OR (new.ring_position IS DISTINCT FROM old.ring_position) OR ((new.unfinished_count IS DISTINCT FROM old.unfinished_count) AND (current_setting(('tenantfair.folding_'::text || (('tenantfair_run'::regclass)::oid)::text), true) IS DISTINCT FROM (pg_current_xact_id())::text)))) EXECUTE FUNCTION tenantfair_schedule_guard();
CREATE TRIGGER tenantfair_schedule_truncate_guard AFTER TRUNCATE ON tenantfair_schedule FOR EACH STATEMENT EXECUTE FUNCTION tenantfair_truncate_guard();

CREATE TABLE tenantfair_survey (
    id smallint NOT NULL,
    next_step_at timestamp with time zone DEFAULT statement_timestamp() NOT NULL,
    current jsonb NOT NULL,
    finished jsonb NOT NULL,
    finished_at timestamp with time zone,
    CONSTRAINT tenantfair_survey_pkey PRIMARY KEY (id)
);

CREATE TABLE tenantfair_workerstatus (
    id uuid NOT NULL,
    worker_id text NOT NULL,
    host text NOT NULL,
    pid integer NOT NULL,
    version text NOT NULL,
    queues jsonb,
    threads integer NOT NULL,
    busy integer NOT NULL,
    run_ids jsonb NOT NULL,
    is_listening boolean,
    is_draining boolean NOT NULL,
    drain_requested_at timestamp with time zone,
    started_at timestamp with time zone DEFAULT statement_timestamp() NOT NULL,
    seen_at timestamp with time zone DEFAULT statement_timestamp() NOT NULL,
    settings_digest text,
    retention jsonb,
    reserve integer DEFAULT 0 NOT NULL,
    CONSTRAINT tenantfair_workerstatus_pkey PRIMARY KEY (id)
);

CREATE SEQUENCE tenantfair_absorbed_id_seq AS bigint START 1 INCREMENT 1;

CREATE SEQUENCE tenantfair_pending_place AS bigint START 1 INCREMENT 1;

CREATE SEQUENCE tenantfair_periodictask_id_seq AS bigint START 1 INCREMENT 1;

CREATE SEQUENCE tenantfair_run_id_seq AS bigint START 1 INCREMENT 1;

CREATE SEQUENCE tenantfair_schedule_ring_position_seq AS bigint START 1 INCREMENT 1;

-- FUNCTION tenantfair_absorb(p_runs jsonb)
--     RETURNS void
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY DEFINER
--     SET enable_bitmapscan=off
--     SET enable_seqscan=off
--     SET plan_cache_mode=force_generic_plan
--     SET search_path=<schema>, pg_temp
--     body md5 3888a593bc89144a692fe2453fbd79d0

-- FUNCTION tenantfair_actor()
--     RETURNS text
--     sql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 880e38052ef64a4e1fd42450227dd6f2

-- FUNCTION tenantfair_admission(p_tenant tenantfair_partition,
--         p_policy tenantfair_policy,
--         p_now timestamp with time zone)
--     RETURNS TABLE(room integer, opens_at timestamp with time zone, reason text)
--     sql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 84f39781ab93415fc5b49d0c4dd3d5e9

-- FUNCTION tenantfair_admissions(p_picks tenantfair_pick[], p_partition tid)
--     RETURNS bigint
--     plpgsql, kind f, IMMUTABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 35aa54c3b7fa9ad52a1a41a5f34a671c

-- FUNCTION tenantfair_admitted(p_scope text)
--     RETURNS TABLE(queue_name text)
--     sql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 e705f5c26c5f4d80115514c5123b3aab

-- FUNCTION tenantfair_advance(p_cursor tenantfair_cursor,
--         p_plan tenantfair_plan,
--         p_picked tenantfair_picked,
--         p_is_filled boolean)
--     RETURNS tenantfair_cursor
--     plpgsql, kind f, IMMUTABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 eecb90f0db94dad9e601f7031dee9fbd

-- FUNCTION tenantfair_advance_batch(p_batch_id uuid)
--     RETURNS boolean
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY INVOKER
--     SET search_path=<schema>, pg_temp
--     body md5 b459cd0aa48223284016c3102e8beb88

-- FUNCTION tenantfair_after(p_delay interval)
--     RETURNS timestamp with time zone
--     plpgsql, kind f, STABLE, PARALLEL UNSAFE, STRICT, SECURITY INVOKER
--     body md5 53fd9e8227cf862b207531e6c0f6b96f

-- FUNCTION tenantfair_allowance(p_paused boolean,
--         p_free integer,
--         p_micros bigint,
--         p_burst integer,
--         p_empty_at timestamp with time zone,
--         p_now timestamp with time zone)
--     RETURNS TABLE(room integer, opens_at timestamp with time zone, reason text)
--     sql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 06f0ab89812e51e1f13ec335f400e1c8

-- FUNCTION tenantfair_aside_at(p_task text)
--     RETURNS timestamp with time zone
--     sql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 79de4b2f2b6e2e736a5e411e667d8d7c

-- FUNCTION tenantfair_audit()
--     RETURNS trigger
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY DEFINER
--     SET search_path=<schema>, pg_temp
--     body md5 7fa77beea7517a0d25ddbd7b6c09c778

-- FUNCTION tenantfair_backlogs(p_scope_keys text[], p_default integer)
--     RETURNS TABLE(scope text,
--         quota integer,
--         unfinished bigint,
--         other text,
--         has_left boolean,
--         shipment text,
--         shipped bigint,
--         receipts jsonb)
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY DEFINER
--     SET enable_bitmapscan=off
--     SET enable_seqscan=off
--     SET plan_cache_mode=force_generic_plan
--     SET search_path=<schema>, pg_temp
--     body md5 a6e15295180cbd5843c2e43ea219061e

-- FUNCTION tenantfair_caller_may(p_table regclass, p_rights text)
--     RETURNS boolean
--     sql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 150a99e148ed17d73d4e04223712b0cd

-- FUNCTION tenantfair_cancel_batches(p_scope_key text, p_batch_ids uuid[])
--     RETURNS SETOF uuid
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY DEFINER
--     SET enable_bitmapscan=off
--     SET enable_seqscan=off
--     SET search_path=<schema>, pg_temp
--     body md5 f5c46c10f2f87580f8a004a0c85974e2

-- FUNCTION tenantfair_charge_groups(p_picks tenantfair_pick[],
--         p_served tid[],
--         p_members text[],
--         p_policy tenantfair_policy,
--         p_now timestamp with time zone)
--     RETURNS void
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 fcc136f7031cb4330833461e09235a6a

-- FUNCTION tenantfair_claim(p_now timestamp with time zone,
--         p_expired_before timestamp with time zone,
--         p_demand integer,
--         p_max_attempts integer,
--         p_preference text,
--         p_trace boolean)
--     RETURNS TABLE(row_kind text,
--         error_reason text,
--         run_id uuid,
--         tenant_id text,
--         task_path text,
--         args jsonb,
--         kwargs jsonb,
--         state jsonb,
--         signals jsonb,
--         checkpoint_seq bigint,
--         failures integer,
--         retry_limit integer,
--         abandons integer,
--         queue_name text,
--         backend text,
--         enqueued_at timestamp with time zone,
--         started_at timestamp with time zone,
--         errors jsonb,
--         worker_ids jsonb,
--         claim_token uuid,
--         claimed_at timestamp with time zone,
--         claim_attempt integer,
--         poisoned_at timestamp with time zone,
--         poison_reason text,
--         work_class text,
--         eligible_at timestamp with time zone,
--         call_token uuid,
--         transaction_id bigint,
--         demand integer,
--         visit_ordinal integer,
--         outcome_ordinal integer,
--         laps_before bigint,
--         cursor_before bigint,
--         laps_after bigint,
--         cursor_after bigint,
--         ring_position bigint,
--         scope_key text,
--         disposition text,
--         outcome_count integer,
--         epoch_delta bigint,
--         inspections integer,
--         denials jsonb)
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY INVOKER
--     SET search_path=<schema>, pg_temp
--     body md5 7915c8aa9086ca87308d3ce27deb6324

-- FUNCTION tenantfair_claim_queues(p_now timestamp with time zone,
--         p_expired_before timestamp with time zone,
--         p_demand integer,
--         p_max_attempts integer,
--         p_preference text,
--         p_trace boolean,
--         p_queues text[],
--         p_reserve integer)
--     RETURNS SETOF tenantfair_claim_row
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY INVOKER
--     SET enable_bitmapscan=off
--     SET enable_hashjoin=off
--     SET enable_memoize=off
--     SET enable_mergejoin=off
--     SET enable_seqscan=off
--     SET jit=off
--     SET plan_cache_mode=force_generic_plan
--     SET search_path=<schema>, pg_temp
--     body md5 df3e57f82cb82a62396ee1cc276ed181

-- FUNCTION tenantfair_claimed_run(p_run_id uuid)
--     RETURNS tenantfair_run
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, STRICT, SECURITY INVOKER
--     SET enable_seqscan=off
--     body md5 bd7759a1d28b2fd1eb34d61d30398924

-- FUNCTION tenantfair_cutoff(p_recovery text, p_expired_before timestamp with time zone)
--     RETURNS timestamp with time zone
--     sql, kind f, IMMUTABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 bd508cc15d5cd924a3d09622d678cb2c

-- FUNCTION tenantfair_debounce()
--     RETURNS trigger
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY DEFINER
--     SET enable_bitmapscan=off
--     SET enable_seqscan=off
--     SET plan_cache_mode=force_generic_plan
--     SET search_path=<schema>, pg_temp
--     body md5 03203b68e006d87521da7c9f77f12b0f

-- FUNCTION tenantfair_drop_nudges(p_after bigint)
--     RETURNS void
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 ff9eb14e9ecedfab4532f529708b126a

-- FUNCTION tenantfair_drop_pause_end()
--     RETURNS trigger
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY INVOKER
--     SET search_path=<schema>, pg_temp
--     body md5 b9ab1e35132bf021792a25bcb45a0fdd

-- FUNCTION tenantfair_drop_timers(p_now timestamp with time zone)
--     RETURNS void
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 db9d743e05b1fb71f3b1b337dad86409

-- FUNCTION tenantfair_due_alarms(p_now timestamp with time zone,
--         p_expired_before timestamp with time zone,
--         p_limit integer)
--     RETURNS SETOF tenantfair_alarm
--     sql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 4961a54e3664cccada98ed2179c0a669

-- FUNCTION tenantfair_end_visits(p_plan tenantfair_plan,
--         p_picked tenantfair_picked,
--         p_is_filled boolean,
--         p_policy tenantfair_policy,
--         p_request tenantfair_request,
--         OUT denials text[],
--         OUT has_moved boolean)
--     RETURNS record
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 8ae748ab12341054746640b3e522d819

-- FUNCTION tenantfair_enlist(p_scope text,
--         p_due_at timestamp with time zone DEFAULT NULL::timestamp with time zone)
--     RETURNS boolean
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY INVOKER
--     SET enable_bitmapscan=off
--     SET enable_seqscan=off
--     SET jit=off
--     SET plan_cache_mode=force_generic_plan
--     SET search_path=<schema>, pg_temp
--     body md5 2c57ba5ed73eaf97ad287e74dc91e370

-- FUNCTION tenantfair_expired_before()
--     RETURNS timestamp with time zone
--     sql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 754d2f2d5c4f3d81c37850b331fdbeae

-- FUNCTION tenantfair_explain(p_run_id uuid, p_now timestamp with time zone, p_queues text[], p_limit integer)
--     RETURNS TABLE(reason text,
--         run_id uuid,
--         tenant_id text,
--         queue text,
--         status text,
--         due_at timestamp with time zone,
--         lease_expired boolean,
--         will_be_poisoned boolean,
--         is_legacy boolean,
--         limited_by text,
--         parent text,
--         running integer,
--         idle_slots integer,
--         cap integer,
--         next_token_at timestamp with time zone,
--         ahead integer)
--     plpgsql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     SET enable_bitmapscan=off
--     SET enable_hashjoin=off
--     SET enable_memoize=off
--     SET enable_mergejoin=off
--     SET enable_seqscan=off
--     SET jit=off
--     SET plan_cache_mode=force_generic_plan
--     SET search_path=<schema>, pg_temp
--     body md5 0c8e234845f9d345af130e8707bcbef9

-- FUNCTION tenantfair_find_lost(p_now timestamp with time zone,
--         p_after bigint,
--         p_limit integer,
--         OUT last bigint,
--         OUT lost text[])
--     RETURNS record
--     plpgsql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     SET enable_bitmapscan=off
--     SET enable_hashjoin=off
--     SET enable_memoize=off
--     SET enable_mergejoin=off
--     SET enable_seqscan=off
--     SET jit=off
--     SET plan_cache_mode=force_generic_plan
--     SET search_path=<schema>, pg_temp
--     body md5 9459b1f795e8a5ef3d182c86b5148212

-- FUNCTION tenantfair_fold()
--     RETURNS void
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY DEFINER
--     SET enable_bitmapscan=off
--     SET enable_seqscan=off
--     SET plan_cache_mode=force_generic_plan
--     SET search_path=<schema>, pg_temp
--     body md5 4c8f3dd9c5c30b499cd28742b3c8f985

-- FUNCTION tenantfair_fold_batches(p_notes tenantfair_pending[])
--     RETURNS boolean
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY INVOKER
--     SET search_path=<schema>, pg_temp
--     body md5 33cb2ce3b223c5f8409ce8de140b2066

-- FUNCTION tenantfair_follow_up(p_after bigint, OUT passed bigint, OUT created integer)
--     RETURNS record
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY DEFINER
--     SET enable_bitmapscan=off
--     SET enable_seqscan=off
--     SET lock_timeout=1ms
--     SET plan_cache_mode=force_generic_plan
--     SET search_path=<schema>, pg_temp
--     body md5 e19eb61a8bb7fa8bddcdd442287efe61

-- FUNCTION tenantfair_forget_absorbed()
--     RETURNS trigger
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY DEFINER
--     SET enable_bitmapscan=off
--     SET enable_seqscan=off
--     SET plan_cache_mode=force_generic_plan
--     SET search_path=<schema>, pg_temp
--     body md5 1be22f26ed33c2c59bfff12f5320091c

-- FUNCTION tenantfair_group_admission(p_parent tenantfair_partition,
--         p_policy tenantfair_policy,
--         p_now timestamp with time zone,
--         OUT room integer,
--         OUT opens_at timestamp with time zone,
--         OUT reason text)
--     RETURNS record
--     plpgsql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 aa8c6b59c2354f4b68c947c9aa129f99

-- FUNCTION tenantfair_group_candidates(p_parent tenantfair_partition,
--         p_policy tenantfair_policy,
--         p_request tenantfair_request,
--         p_share integer)
--     RETURNS SETOF tenantfair_candidate
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 a642e30c783050ba50d86674922e76a2

-- FUNCTION tenantfair_group_running(p_parent text, p_request tenantfair_request, p_limit integer)
--     RETURNS integer
--     plpgsql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 148ce1eb97e5e10c58d051d843875d67

-- FUNCTION tenantfair_has_batches()
--     RETURNS boolean
--     sql, kind f, STABLE, PARALLEL UNSAFE, SECURITY DEFINER
--     SET enable_seqscan=off
--     SET jit=off
--     SET search_path=<schema>, pg_temp
--     body md5 0f9b766b4e8ab0b697d8b8715589ab3d

-- FUNCTION tenantfair_has_moved(p_positions bigint[], p_reasons jsonb)
--     RETURNS boolean
--     sql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 5af0a595c2e43193ef8b3f5cc4745e45

-- FUNCTION tenantfair_has_room(p_scope_key text, p_default integer)
--     RETURNS boolean
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY DEFINER
--     SET enable_seqscan=off
--     SET search_path=<schema>, pg_temp
--     body md5 232946c51c01734645517da417dd5f33

-- FUNCTION tenantfair_holders(p_parent text)
--     RETURNS TABLE(scope_key text)
--     sql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 fe974e97a13fdf5b6815aedcba21f673

-- FUNCTION tenantfair_holding_limit(p_run tenantfair_run,
--         p_tenant tenantfair_partition,
--         p_parent tenantfair_partition,
--         p_policy tenantfair_policy,
--         p_now timestamp with time zone)
--     RETURNS TABLE(reason text, owner text, cap integer, opens_at timestamp with time zone)
--     sql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 d20a46b3d8b3ef205c81c867a49c5872

-- FUNCTION tenantfair_holds_slots(p_scope text)
--     RETURNS boolean
--     plpgsql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 e083883721aec1f7db70353bb4769780

-- FUNCTION tenantfair_insert_stage(p_batch tenantfair_batch,
--         p_stage integer,
--         p_runs jsonb,
--         OUT inserted integer,
--         OUT refusal text)
--     RETURNS record
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY INVOKER
--     SET search_path=<schema>, pg_temp
--     body md5 7b3c11712562362919181818618da3ec

-- FUNCTION tenantfair_is_covered(p_absorbed bigint)
--     RETURNS boolean
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY INVOKER
--     SET search_path=<schema>, pg_temp
--     body md5 81006230af768a4a6b3b505c42519dc1

-- FUNCTION tenantfair_is_full(p_scope text, p_policy tenantfair_policy, p_now timestamp with time zone)
--     RETURNS boolean
--     plpgsql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 5e021a65df3384f5574604e7765c3481

-- FUNCTION tenantfair_is_unlisted(p_scope text,
--         p_until timestamp with time zone,
--         p_policy tenantfair_policy,
--         p_now timestamp with time zone,
--         p_expired_before timestamp with time zone)
--     RETURNS boolean
--     plpgsql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 7e318798cb05f7b87a54ab80968bb1ef

-- FUNCTION tenantfair_lanes(p_scope text)
--     RETURNS TABLE(queue_name text, priority smallint, wake_at timestamp with time zone)
--     sql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 e2508c3673366e00c03ce675198c35ab

-- FUNCTION tenantfair_lap_end()
--     RETURNS bigint
--     plpgsql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 63eaec7ea2757a3980f75f20483ecea6

-- FUNCTION tenantfair_last_absorbed()
--     RETURNS bigint
--     sql, kind f, STABLE, PARALLEL UNSAFE, SECURITY DEFINER
--     SET search_path=<schema>, pg_temp
--     body md5 64314c73aa7cb5caabe2abf13499603e

-- FUNCTION tenantfair_lease_extras(p_run_id uuid, OUT priority smallint, OUT trace_context text)
--     RETURNS record
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, STRICT, SECURITY INVOKER
--     SET enable_seqscan=off
--     body md5 47957ceec8f032320c437184d3de9397

-- FUNCTION tenantfair_lease_runs(p_plan tenantfair_plan,
--         p_picked tenantfair_picked,
--         p_policy tenantfair_policy,
--         p_now timestamp with time zone,
--         p_queues text[],
--         p_call tenantfair_claim_row)
--     RETURNS SETOF tenantfair_claim_row
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 13db1ad37b272712123c1b282d3b1c17

-- FUNCTION tenantfair_limited_alarms(p_position bigint)
--     RETURNS TABLE(is_limited boolean)
--     sql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 f46475abb9370e3ae80b32a89de2e63e

-- FUNCTION tenantfair_line_serves(p_place tenantfair_roster, p_queues text[])
--     RETURNS boolean
--     sql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 88fffa5e05b42da74904d9c43f4a7ba5

-- FUNCTION tenantfair_lines(p_parent text)
--     RETURNS SETOF tenantfair_roster
--     sql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 155c851f38550785b387b0575a2c8809

-- FUNCTION tenantfair_listed(p_parent text, p_limit integer)
--     RETURNS text[]
--     plpgsql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 209869fada444cd5d0771964f779c0df

-- FUNCTION tenantfair_live_claims(p_scope text, p_request tenantfair_request)
--     RETURNS TABLE(queue_name text)
--     sql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 0bdfaf2caee5a1f15114a2c99a61f014

-- FUNCTION tenantfair_load_cursor(p_policy tenantfair_policy, p_queues text[])
--     RETURNS tenantfair_cursor
--     plpgsql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 91d15f8dec55a26a213cd06b405e264b

-- FUNCTION tenantfair_lock_one(p_candidates tenantfair_candidate[])
--     RETURNS boolean
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 d482e5b96962c4e5118342ff3f881baa

-- FUNCTION tenantfair_lock_policy(OUT policy tenantfair_policy, OUT version tid, OUT phase text, OUT refusal text)
--     RETURNS record
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 3841b1ed989ebc97c9320eeac0174e58

-- FUNCTION tenantfair_longest_waiting(p_scope text, p_now timestamp with time zone)
--     RETURNS uuid
--     plpgsql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     SET enable_bitmapscan=off
--     SET enable_seqscan=off
--     SET jit=off
--     SET plan_cache_mode=force_generic_plan
--     SET search_path=<schema>, pg_temp
--     body md5 94fd3ee6e409cbcdbc14b9c2a3975b44

-- FUNCTION tenantfair_mark_elsewhere(p_scope_keys text[], p_aliases text[])
--     RETURNS void
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY DEFINER
--     SET search_path=<schema>, pg_temp
--     body md5 680747b781b3a63044126dd311fa66b4

-- FUNCTION tenantfair_member_turn(p_member tenantfair_partition, p_queues text[])
--     RETURNS bigint
--     sql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 f56ffad43adf4e8d8213e4ee68677939

-- FUNCTION tenantfair_needless(p_position bigint, p_scope text)
--     RETURNS TABLE(is_needless boolean)
--     sql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 04593cf8d79d8bfcd613e262654e8382

-- FUNCTION tenantfair_new_run_id()
--     RETURNS uuid
--     plpgsql, kind f, VOLATILE, PARALLEL SAFE, SECURITY INVOKER
--     SET search_path=<schema>, pg_temp
--     body md5 fe55b02a8061ab6b99ded34639947934

-- FUNCTION tenantfair_next_claim_at(p_now timestamp with time zone, p_queues text[])
--     RETURNS timestamp with time zone
--     plpgsql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     SET enable_bitmapscan=off
--     SET enable_hashjoin=off
--     SET enable_memoize=off
--     SET enable_mergejoin=off
--     SET enable_seqscan=off
--     SET jit=off
--     SET plan_cache_mode=force_generic_plan
--     SET search_path=<schema>, pg_temp
--     body md5 edd36c0864c7b546a46433ac8d300fdb

-- FUNCTION tenantfair_next_in_queues(p_after bigint, p_queues text[])
--     RETURNS bigint
--     plpgsql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 eca29461abef9d116bedda315095dd07

-- FUNCTION tenantfair_next_pause_end()
--     RETURNS timestamp with time zone
--     plpgsql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     SET enable_seqscan=off
--     SET search_path=<schema>, pg_temp
--     body md5 33e402da0e5d0116f5395179b612fee6

-- FUNCTION tenantfair_next_place(p_parent text, p_queues text[], p_has_room boolean, p_turn bigint, p_scope text)
--     RETURNS TABLE(turn bigint, scope_key text)
--     sql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 68f37cab28599e18dcf666d42042ee6a

-- FUNCTION tenantfair_next_turn(p_parent text)
--     RETURNS bigint
--     plpgsql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     SET enable_seqscan=off
--     SET enable_sort=off
--     SET jit=off
--     body md5 0949ce785c83c6b9683c7fcc67570209

-- FUNCTION tenantfair_outlook(p_scope text, p_now timestamp with time zone, p_own_work boolean DEFAULT false)
--     RETURNS TABLE(is_queued boolean,
--         queue_name text,
--         due_at timestamp with time zone,
--         ready_at timestamp with time zone,
--         reason text)
--     plpgsql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     SET enable_bitmapscan=off
--     SET enable_hashjoin=off
--     SET enable_memoize=off
--     SET enable_mergejoin=off
--     SET enable_seqscan=off
--     SET jit=off
--     SET plan_cache_mode=force_generic_plan
--     SET search_path=<schema>, pg_temp
--     body md5 747d09a73e08e10195cfd07d18f80793

-- FUNCTION tenantfair_own_batch_cancels()
--     RETURNS SETOF uuid
--     sql, kind f, STABLE, PARALLEL UNSAFE, SECURITY DEFINER
--     SET enable_bitmapscan=off
--     SET enable_seqscan=off
--     SET search_path=<schema>, pg_temp
--     body md5 c56ebe5921029d0a23a068a8b8b4c9a9

-- FUNCTION tenantfair_own_batch_notes(p_batch_id uuid,
--         OUT unfinished bigint,
--         OUT completed bigint,
--         OUT failed bigint,
--         OUT cancelled bigint,
--         OUT cancels boolean)
--     RETURNS record
--     plpgsql, kind f, STABLE, PARALLEL UNSAFE, SECURITY DEFINER
--     SET enable_bitmapscan=off
--     SET enable_seqscan=off
--     SET plan_cache_mode=force_generic_plan
--     SET search_path=<schema>, pg_temp
--     body md5 be0095be0950f5865ae384d8bc467b24

-- FUNCTION tenantfair_own_delta(p_scope_key text)
--     RETURNS bigint
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY INVOKER
--     SET search_path=<schema>, pg_temp
--     body md5 1cadf2906be2b092fbb7d928383a61cd

-- FUNCTION tenantfair_park(p_positions bigint[],
--         p_policy tenantfair_policy,
--         p_now timestamp with time zone,
--         p_expired_before timestamp with time zone)
--     RETURNS jsonb
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 7c32bdfdf85e8e89f675bfb2e60dd02b

-- FUNCTION tenantfair_partition_changed()
--     RETURNS trigger
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY DEFINER
--     SET enable_seqscan=off
--     SET search_path=<schema>, pg_temp
--     body md5 68855c2ba6da18f167182f0015d10597

-- FUNCTION tenantfair_partition_held()
--     RETURNS trigger
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY INVOKER
--     SET search_path=<schema>, pg_temp
--     body md5 4c06430ef54d9f8776e3d8755bb86d00

-- FUNCTION tenantfair_partition_schedule()
--     RETURNS trigger
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY DEFINER
--     SET search_path=<schema>, pg_temp
--     body md5 56c047ce7f04cbd74042d27ad0d1d4c7

-- FUNCTION tenantfair_paused_since(p_run_id uuid, p_due_at timestamp with time zone)
--     RETURNS timestamp with time zone
--     sql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 50d1d18feacf94596cff62263bbf46f3

-- FUNCTION tenantfair_paused_tasks()
--     RETURNS jsonb
--     sql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 55cd5cd36ec7582af2557ce2222f1fe4

-- FUNCTION tenantfair_pending_fold()
--     RETURNS trigger
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY DEFINER
--     SET search_path=<schema>, pg_temp
--     body md5 e7de8ee4f359136789d5e35fbff193c1

-- FUNCTION tenantfair_pick_runs(p_plan tenantfair_plan,
--         p_demand integer,
--         p_policy tenantfair_policy,
--         p_request tenantfair_request)
--     RETURNS tenantfair_picked
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 c98a2abde7dc80b50f12244840a9cd6c

-- FUNCTION tenantfair_placement(p_scope_keys text[])
--     RETURNS TABLE(scope_key text,
--         moved_to text,
--         moving_from text,
--         held_on text,
--         received text[])
--     plpgsql, kind f, STABLE, PARALLEL UNSAFE, SECURITY DEFINER
--     SET enable_bitmapscan=off
--     SET enable_seqscan=off
--     SET plan_cache_mode=force_generic_plan
--     SET search_path=<schema>, pg_temp
--     body md5 f25bed2eeaf6f85f89042d2249745d8a

-- FUNCTION tenantfair_places(p_member tenantfair_partition)
--     RETURNS TABLE(line bigint, queue_sets text[], is_for_rest boolean, turn bigint)
--     sql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 e8e0c81d7e31945967ba8b483b689658

-- FUNCTION tenantfair_plan_loans(p_demand integer,
--         p_limit integer,
--         p_excluded bigint[],
--         p_request tenantfair_request)
--     RETURNS tenantfair_plan
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 2c4e3defbe8b31ea139ec90c92eb25b3

-- FUNCTION tenantfair_plan_turns(p_cursor tenantfair_cursor,
--         p_demand integer,
--         p_limit integer,
--         p_share text,
--         p_request tenantfair_request)
--     RETURNS tenantfair_plan
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 1f7eecde1f20e42ade0f329df6b371b1

-- FUNCTION tenantfair_policy_changed()
--     RETURNS trigger
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY DEFINER
--     SET search_path=<schema>, pg_temp
--     body md5 55243b8e159497862f2365fd229847c9

-- FUNCTION tenantfair_policy_shape(p_id smallint,
--         p_admission_mode text,
--         p_max_active integer,
--         p_configured_max_active integer,
--         p_lease_seconds integer,
--         p_max_attempts integer,
--         p_scan_budget integer,
--         p_policy_version bigint,
--         p_scan_ring_position bigint,
--         p_scan_laps bigint,
--         p_scan_fruitless smallint,
--         p_initialized_at timestamp with time zone)
--     RETURNS boolean
--     plpgsql, kind f, IMMUTABLE, PARALLEL SAFE, SECURITY INVOKER
--     SET search_path=<schema>, pg_temp
--     body md5 038c0750306d59096af654fa6a6b0e56

-- FUNCTION tenantfair_put_off_expiry(p_run bigint, p_expires_at timestamp with time zone)
--     RETURNS boolean
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY INVOKER
--     SET search_path=<schema>, pg_temp
--     body md5 b31bedcce6ac8b3f1dd573de3c46666f

-- FUNCTION tenantfair_queue_head(p_scope text,
--         p_policy tenantfair_policy,
--         p_request tenantfair_request,
--         p_limit integer)
--     RETURNS TABLE(id bigint,
--         version tid,
--         wake_at timestamp with time zone,
--         is_poison boolean)
--     sql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 3192b0809929a56e0aac877b0659bde8

-- FUNCTION tenantfair_queue_room(p_scope text, p_queue text, p_policy tenantfair_policy)
--     RETURNS integer
--     sql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 8931e291250ed2adc23d1a7bf16db1b6

-- FUNCTION tenantfair_queue_slots(p_scope text, p_queue text, p_cap integer)
--     RETURNS integer
--     plpgsql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 7ecec9730c0b52e9d48d5e4f0dc5d032

-- FUNCTION tenantfair_queued_candidates(p_tenant tenantfair_partition,
--         p_partition tid,
--         p_policy tenantfair_policy,
--         p_request tenantfair_request,
--         p_share integer)
--     RETURNS SETOF tenantfair_candidate
--     sql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 aa49bc3a3529a5cde5a932471699a917

-- FUNCTION tenantfair_rate_is_well_formed(p_rate text, p_micros bigint, p_burst integer)
--     RETURNS boolean
--     sql, kind f, IMMUTABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 add1a7192f57c0159e4b2e03b4ef2e75

-- FUNCTION tenantfair_refresh(p_parent text,
--         p_scopes text[],
--         p_policy tenantfair_policy,
--         p_request tenantfair_request)
--     RETURNS void
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 0ccf6d429b52f405e44267bdd924ca25

-- FUNCTION tenantfair_refund(p_scope text)
--     RETURNS void
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 17d7f3661eddf477d37debfa27a87919

-- FUNCTION tenantfair_restartable(p_scope text,
--         p_now timestamp with time zone,
--         p_expired_before timestamp with time zone)
--     RETURNS TABLE(id bigint,
--         version tid,
--         queue_name text,
--         work_class text,
--         eligible_at timestamp with time zone,
--         claim_attempts integer)
--     sql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 ebd117d82cacaf79ebe6ebc6ee6b3747

-- FUNCTION tenantfair_review_batch(p_batch_id uuid, p_adds_to integer)
--     RETURNS void
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY DEFINER
--     SET search_path=<schema>, pg_temp
--     body md5 8bd09678ed7de42fa710b6786ee744e1

-- FUNCTION tenantfair_ring(p_after bigint, p_until bigint, p_queues text[])
--     RETURNS TABLE(ring_position bigint)
--     sql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 646a2e367b67167a40c2e1834b3aad85

-- FUNCTION tenantfair_ring_truncated()
--     RETURNS trigger
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY DEFINER
--     SET search_path=<schema>, pg_temp
--     body md5 1cbc90329b7e3e796148039297f1c766

-- FUNCTION tenantfair_roster_work(p_parent text,
--         p_now timestamp with time zone,
--         p_expired_before timestamp with time zone)
--     RETURNS TABLE(is_queued boolean,
--         queue_name text,
--         due_at timestamp with time zone,
--         ready_at timestamp with time zone,
--         reason text,
--         claimed_at timestamp with time zone)
--     sql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 575cb439802b6b123a290abff4b87efb

-- FUNCTION tenantfair_rotate(p_members text[], p_queues text[])
--     RETURNS void
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 5cd2808de9b28ad69522a9a3be9a4c0e

-- FUNCTION tenantfair_run_changed()
--     RETURNS trigger
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY DEFINER
--     SET enable_seqscan=off
--     SET search_path=<schema>, pg_temp
--     body md5 84ed9b5734acd76b94f2cab687fc4aa5

-- FUNCTION tenantfair_run_deleted()
--     RETURNS trigger
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY DEFINER
--     SET search_path=<schema>, pg_temp
--     body md5 c7f81932bce48419e062ce8a880a6c4b

-- FUNCTION tenantfair_run_inserted()
--     RETURNS trigger
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY DEFINER
--     SET search_path=<schema>, pg_temp
--     body md5 ee0561e076522b47adbd3a0d398429aa

-- FUNCTION tenantfair_run_shape(p_tenant_id text,
--         p_status text,
--         p_wake_at timestamp with time zone,
--         p_claim_token uuid,
--         p_claimed_at timestamp with time zone,
--         p_admitted_at timestamp with time zone,
--         p_poisoned_at timestamp with time zone,
--         p_poison_reason text,
--         p_finished_at timestamp with time zone,
--         p_claim_attempts integer,
--         p_claim_abandons integer,
--         p_failures integer,
--         p_checkpoint_seq bigint,
--         p_retry_limit smallint)
--     RETURNS boolean
--     plpgsql, kind f, IMMUTABLE, PARALLEL SAFE, SECURITY INVOKER
--     SET search_path=<schema>, pg_temp
--     body md5 38fee8a5714d956e8352007ce5e9dd15

-- FUNCTION tenantfair_run_updated()
--     RETURNS trigger
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY DEFINER
--     SET search_path=<schema>, pg_temp
--     body md5 06466b0e6bf209184b91cf0eff04638b

-- FUNCTION tenantfair_running(p_scope text, p_request tenantfair_request)
--     RETURNS integer
--     plpgsql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 28c9ea2d2006e6e85f2256ac10c33516

-- FUNCTION tenantfair_runs_ahead(p_run tenantfair_run,
--         p_tenant tenantfair_partition,
--         p_policy tenantfair_policy,
--         p_request tenantfair_request,
--         p_limit integer)
--     RETURNS integer
--     plpgsql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 4170df1ce5128193b002a6d5bc4c8af7

-- FUNCTION tenantfair_save_cursor(p_cursor tenantfair_cursor, p_policy tid, p_now timestamp with time zone)
--     RETURNS boolean
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 c0eaa9b38cf94384d34492734a20e95d

-- FUNCTION tenantfair_scan(p_after bigint,
--         p_until bigint,
--         p_limit integer,
--         p_borrowers boolean,
--         p_share text,
--         p_request tenantfair_request)
--     RETURNS tenantfair_visit[]
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 9cba681e10e7c85825a81511c63fcbb2

-- FUNCTION tenantfair_schedule_guard()
--     RETURNS trigger
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY INVOKER
--     SET search_path=<schema>, pg_temp
--     body md5 243f46035f91337e118b4a458ba65074

-- FUNCTION tenantfair_set_aside(p_run_id uuid, p_due_at timestamp with time zone, p_work_class text)
--     RETURNS boolean
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY INVOKER
--     SET enable_seqscan=off
--     SET search_path=<schema>, pg_temp
--     body md5 642a8b034ad5adb91e35fca8dbd27e72

-- FUNCTION tenantfair_shipment_guard()
--     RETURNS trigger
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY INVOKER
--     SET enable_seqscan=off
--     SET search_path=<schema>, pg_temp
--     body md5 71a8a471a309407ff9b5f227281c9f05

-- FUNCTION tenantfair_slots_used(p_run tenantfair_run,
--         p_owner text,
--         p_parent text,
--         p_expired_before timestamp with time zone,
--         p_limit bigint)
--     RETURNS TABLE(used integer, idle integer)
--     plpgsql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 a68c34771724ef029bb968f7c0ba86ed

-- FUNCTION tenantfair_spend(p_tenant tenantfair_partition,
--         p_policy tenantfair_policy,
--         p_now timestamp with time zone,
--         p_admitted bigint)
--     RETURNS timestamp with time zone
--     plpgsql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 67ecc983fceb6cc7125d3094455b0209

-- FUNCTION tenantfair_stage_due_at(p_batch tenantfair_batch, p_runs jsonb, p_now timestamp with time zone)
--     RETURNS timestamp with time zone
--     plpgsql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     SET enable_bitmapscan=off
--     SET enable_seqscan=off
--     SET jit=off
--     SET plan_cache_mode=force_generic_plan
--     SET search_path=<schema>, pg_temp
--     body md5 b283460e1abcdb91c3d56d31d7e75740

-- FUNCTION tenantfair_starts_afresh(p_wake_at timestamp with time zone, p_state jsonb)
--     RETURNS boolean
--     sql, kind f, IMMUTABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 f2e68782a518013a251eb4d607522ad3

-- FUNCTION tenantfair_starts_before(p_scope text, p_now timestamp with time zone, p_queues text[], p_limit integer)
--     RETURNS bigint
--     plpgsql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     SET enable_bitmapscan=off
--     SET enable_hashjoin=off
--     SET enable_memoize=off
--     SET enable_mergejoin=off
--     SET enable_seqscan=off
--     SET jit=off
--     SET plan_cache_mode=force_generic_plan
--     SET search_path=<schema>, pg_temp
--     body md5 65e80065f61289f2f955a75484e4dc1b

-- FUNCTION tenantfair_take_key(p_run bigint)
--     RETURNS boolean
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY INVOKER
--     SET lock_timeout=50ms
--     SET search_path=<schema>, pg_temp
--     body md5 1e86b1001137e84b8bd3d0707df3bdde

-- FUNCTION tenantfair_tenant_candidates(p_tenant tenantfair_partition,
--         p_partition tid,
--         p_policy tenantfair_policy,
--         p_request tenantfair_request,
--         p_share integer,
--         p_queued integer)
--     RETURNS SETOF tenantfair_candidate
--     plpgsql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 5e5591a3ba6ba202dcb94883786224ae

-- FUNCTION tenantfair_tenant_is_well_formed(p_tenant_id text)
--     RETURNS boolean
--     sql, kind f, IMMUTABLE, PARALLEL SAFE, SECURITY INVOKER
--     body md5 3ce6ca1059c106ade05c1d16f702edee

-- FUNCTION tenantfair_tenant_work(p_tenant tenantfair_partition,
--         p_policy tenantfair_policy,
--         p_now timestamp with time zone,
--         p_expired_before timestamp with time zone)
--     RETURNS TABLE(is_queued boolean,
--         queue_name text,
--         due_at timestamp with time zone,
--         ready_at timestamp with time zone,
--         reason text,
--         claimed_at timestamp with time zone)
--     sql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 adab62b5875db28d531d1d45730ddc8a

-- FUNCTION tenantfair_trace_rows(p_plan tenantfair_plan,
--         p_picked tenantfair_picked,
--         p_denials text[],
--         p_call tenantfair_claim_row)
--     RETURNS SETOF tenantfair_claim_row
--     plpgsql, kind f, IMMUTABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 ef1c66cd0aaac5dada0f2c688d640989

-- FUNCTION tenantfair_truncate_guard()
--     RETURNS trigger
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY DEFINER
--     SET search_path=<schema>, pg_temp
--     body md5 1f3d68e35dbc3795a918ac66b6ec4bb6

-- FUNCTION tenantfair_turn_of(p_scope text)
--     RETURNS TABLE(ring_position bigint, scope_key text)
--     sql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 a3f7546e0d2410518f5f15f3f96aef13

-- FUNCTION tenantfair_untidy_positions()
--     RETURNS bigint[]
--     plpgsql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 b3e8c07886f18e73d18c18204c8ae15b

-- FUNCTION tenantfair_wake_members(p_parent tenantfair_partition,
--         p_limit integer,
--         p_policy tenantfair_policy,
--         p_request tenantfair_request)
--     RETURNS boolean
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 3120cf08629bdd177e85f8c58efa8401

-- FUNCTION tenantfair_walk(p_request tenantfair_request,
--         p_reserve integer,
--         p_trace boolean,
--         p_policy tenantfair_policy,
--         p_policy_row tid,
--         p_call tenantfair_claim_row)
--     RETURNS SETOF tenantfair_claim_row
--     plpgsql, kind f, VOLATILE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 d43b4a4770b4fad225ec45aef79de05b

-- FUNCTION tenantfair_work(p_scope text,
--         p_policy tenantfair_policy,
--         p_now timestamp with time zone,
--         p_expired_before timestamp with time zone)
--     RETURNS TABLE(is_queued boolean,
--         queue_name text,
--         due_at timestamp with time zone,
--         ready_at timestamp with time zone,
--         reason text,
--         claimed_at timestamp with time zone)
--     sql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 c74da0e45842080b8a0d942c59f8ce0b

-- FUNCTION tenantfair_work_in_group(p_parent tenantfair_partition,
--         p_members text[],
--         p_policy tenantfair_policy,
--         p_now timestamp with time zone,
--         p_expired_before timestamp with time zone)
--     RETURNS TABLE(is_queued boolean,
--         queue_name text,
--         due_at timestamp with time zone,
--         ready_at timestamp with time zone,
--         reason text,
--         claimed_at timestamp with time zone)
--     plpgsql, kind f, STABLE, PARALLEL UNSAFE, SECURITY INVOKER
--     body md5 3c90ddfe56d9ad28b447eb07448d662e

-- ROW of tenantfair_policy: {"id": 1, "rate": null, "burst": null, "share": "starts", "paused": false, "scan_laps": 0, "max_active": null, "queue_caps": {}, "rate_micros": null, "scan_budget": 32, "max_attempts": 5, "paused_tasks": [], "scan_lap_end": null, "lease_seconds": 60, "paused_queues": [], "admission_mode": "legacy", "initialized_at": null, "lease_recovery": "automatic", "policy_version": 0, "reaper_enabled": false, "scan_fruitless": 0, "scan_turn_used": 0, "settings_digest": null, "settings_history": null, "scan_ring_position": 0, "leases_spared_up_to": null, "reaper_dry_run_only": true, "configured_max_active": null}
