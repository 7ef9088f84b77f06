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
    recheck_since timestamp with time zone,
    era bigint DEFAULT tenantfair_writing_era() NOT NULL
) WITH (autovacuum_vacuum_scale_factor=0.01, autovacuum_vacuum_threshold=1000, vacuum_truncate=off);
CREATE INDEX tenantfair_alarm_claimed ON tenantfair_alarm USING btree (era, claimed_at) WHERE (claimed_at IS NOT NULL);
CREATE INDEX tenantfair_alarm_due ON tenantfair_alarm USING btree (era, due_at) WHERE (due_at IS NOT NULL);
CREATE INDEX tenantfair_alarm_recheck ON tenantfair_alarm USING btree (era, recheck_since) WHERE (recheck_since IS NOT NULL);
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


CREATE TABLE tenantfair_era (
    newest bigint NOT NULL,
    open bigint[] NOT NULL,
    began bigint NOT NULL,
    carried bigint DEFAULT 0 NOT NULL,
    CONSTRAINT tenantfair_era_pkey PRIMARY KEY (newest)
) WITH (vacuum_truncate=off);


CREATE TABLE tenantfair_failurebucket (
    seconds integer NOT NULL,
    start timestamp with time zone NOT NULL,
    task_path text COLLATE "C" NOT NULL,
    error_class text COLLATE "C" NOT NULL,
    count bigint NOT NULL,
    last_at timestamp with time zone NOT NULL,
    CONSTRAINT tenantfair_failurebucket_pkey PRIMARY KEY (seconds, start, task_path, error_class)
);


CREATE TABLE tenantfair_handover (
    scope_key text COLLATE "C" NOT NULL,
    serial_key text COLLATE "C" NOT NULL,
    not_before timestamp with time zone DEFAULT '-infinity'::timestamp with time zone NOT NULL,
    run_id uuid,
    claim_token uuid
) WITH (autovacuum_vacuum_scale_factor=0, autovacuum_vacuum_threshold=1000, vacuum_truncate=off);
CREATE INDEX tenantfair_handover_key ON tenantfair_handover USING btree (scope_key, serial_key, not_before);


CREATE TABLE tenantfair_nudge (
    ring_position bigint NOT NULL,
    scope_key text COLLATE "C" NOT NULL,
    queue_name text DEFAULT ''::text NOT NULL,
    era bigint DEFAULT tenantfair_writing_era() NOT NULL
) WITH (autovacuum_vacuum_scale_factor=0, autovacuum_vacuum_threshold=1000, vacuum_truncate=off);
CREATE INDEX tenantfair_nudge_era ON tenantfair_nudge USING btree (era, ring_position) WITH (deduplicate_items=off) WHERE (num_nulls(era) = 0) WITH (deduplicate_items=off);
CREATE INDEX tenantfair_nudge_queue ON tenantfair_nudge USING btree (era, queue_name, ring_position) WITH (deduplicate_items=off) WHERE (queue_name IS NOT NULL) WITH (deduplicate_items=off);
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
CREATE TRIGGER tenantfair_hold_ended AFTER UPDATE OF moved_to, moving_from ON tenantfair_partition FOR EACH ROW WHEN (((num_nonnulls(old.moved_to, old.moving_from) > 0) AND (num_nonnulls(new.moved_to, new.moving_from) = 0))) EXECUTE FUNCTION tenantfair_hold_ended();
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
    adds_to integer,
    serial_key text COLLATE "C"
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
    queue_pause_ends jsonb DEFAULT '{}'::jsonb NOT NULL,
    queue_limits jsonb DEFAULT '{}'::jsonb NOT NULL,
    configured_queue_limits jsonb DEFAULT '{}'::jsonb NOT NULL,
    queue_buckets jsonb DEFAULT '{}'::jsonb NOT NULL,
    queue_order jsonb DEFAULT '[]'::jsonb NOT NULL,
    CONSTRAINT tenantfair_policy_shape CHECK (tenantfair_policy_shape(id, (admission_mode)::text, max_active, configured_max_active, lease_seconds, max_attempts, scan_budget, policy_version, scan_ring_position, scan_laps, scan_fruitless, initialized_at)),
    CONSTRAINT tenantfair_policy_pkey PRIMARY KEY (id)
) WITH (autovacuum_vacuum_scale_factor=0, autovacuum_vacuum_threshold=200, fillfactor=10);
CREATE TRIGGER tenantfair_policy_audit AFTER UPDATE OF admission_mode, max_active, lease_seconds, max_attempts, scan_budget, share, rate, burst, queue_caps, paused, paused_queues, paused_tasks, lease_recovery, reaper_enabled, reaper_dry_run_only ON tenantfair_policy FOR EACH ROW EXECUTE FUNCTION tenantfair_audit('policy', 'admission_mode', 'max_active', 'lease_seconds', 'max_attempts', 'scan_budget', 'share', 'rate', 'burst', 'queue_caps', 'paused', 'paused_queues', 'paused_tasks', 'lease_recovery', 'reaper_enabled', 'reaper_dry_run_only');
CREATE TRIGGER tenantfair_policy_changed AFTER INSERT OR UPDATE OF admission_mode, max_active, share, rate, rate_micros, burst, paused_queues, queue_caps, lease_recovery ON tenantfair_policy FOR EACH ROW EXECUTE FUNCTION tenantfair_policy_changed();
CREATE TRIGGER tenantfair_queues_audit AFTER UPDATE OF queue_limits, queue_pause_ends ON tenantfair_policy FOR EACH ROW EXECUTE FUNCTION tenantfair_audit('policy', 'queue_limits', 'queue_pause_ends');
CREATE TRIGGER tenantfair_queues_changed BEFORE INSERT OR UPDATE OF queue_limits, paused_queues, queue_pause_ends ON tenantfair_policy FOR EACH ROW EXECUTE FUNCTION tenantfair_queues_changed();


CREATE TABLE tenantfair_progress (
    claim_token uuid NOT NULL,
    run_id uuid NOT NULL,
    done bigint NOT NULL,
    total bigint,
    message text NOT NULL,
    detail text,
    reported_at timestamp with time zone,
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
    serial_key text COLLATE "C",
    key_held_since timestamp with time zone,
    wait_until timestamp with time zone,
    last_progress jsonb,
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
CREATE INDEX tenantfair_run_serial ON tenantfair_run USING btree (scope_key, serial_key, key_held_since, enqueued_at, id) WHERE ((finished_at IS NULL) AND (serial_key IS NOT NULL));
CREATE INDEX tenantfair_run_task_completed ON tenantfair_run USING btree ("left"(task_path, 255), finished_at) WHERE ((num_nulls(finished_at) = 0) AND (status = 'completed'::text));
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
CREATE TRIGGER tenantfair_serial_run_changed AFTER DELETE OR UPDATE OF status, key_held_since ON tenantfair_run FOR EACH ROW WHEN ((old.serial_key IS NOT NULL)) EXECUTE FUNCTION tenantfair_serial_run_changed();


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
    gauges jsonb,
    backlog jsonb,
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


-- From tenantfair/sql/runs/tenantfair_follow_up.v1.sql
CREATE FUNCTION tenantfair_absorb(p_runs jsonb)
    RETURNS void
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
    SET enable_bitmapscan=off
    SET enable_seqscan=off
    SET plan_cache_mode=force_generic_plan
    SET search_path=<schema>, pg_temp
AS $$
DECLARE
    -- current_user is the owner here.
    c_caller CONSTANT name := coalesce(nullif(current_setting('role'), 'none')::name, session_user);
BEGIN
    IF NOT has_table_privilege(c_caller, 'tenantfair_run'::regclass::oid, 'INSERT'::text) THEN
        RAISE EXCEPTION 'permission denied for table tenantfair_run' USING ERRCODE = 'insufficient_privilege';
    END IF;
    INSERT INTO tenantfair_absorbed AS earlier (scope_key, unique_key, task_path, run, keyless_run)
    SELECT coalesce(given.tenant_id, ''), given.unique_key, given.task_path, given.run, (
        SELECT own.id FROM tenantfair_run AS own
        WHERE own.debounce_key = given.debounce_key
            AND own.scope_key = coalesce(given.tenant_id, '')
            AND own.task_path = given.task_path
            AND own.finished_at IS NULL
            AND own.unique_key IS NULL
        LIMIT 1
    )
    FROM (
        SELECT DISTINCT ON (tenant_id, unique_key, task_path) *
        FROM jsonb_array_elements(p_runs) WITH ORDINALITY AS element (run, place)
        CROSS JOIN jsonb_to_record(element.run)
            AS field (tenant_id text, unique_key text, debounce_key text, task_path text, expires_at timestamptz)
        ORDER BY tenant_id, unique_key, task_path, expires_at DESC NULLS FIRST, place
    ) AS given
    WHERE given.debounce_key IS NOT NULL OR (
        SELECT tenantfair_starts_afresh(holder.wake_at, holder.state) OR (holder.started_at >= holder.expires_at) IS TRUE
        FROM tenantfair_run AS holder
        WHERE holder.unique_key = given.unique_key
            AND holder.scope_key = coalesce(given.tenant_id, '')
            AND holder.task_path = given.task_path
            AND holder.finished_at IS NULL
    ) IS NOT FALSE
    ORDER BY given.place
    ON CONFLICT (scope_key, unique_key, task_path, xid) DO UPDATE
    SET run = excluded.run, keyless_run = excluded.keyless_run
    WHERE excluded.keyless_run IS DISTINCT FROM earlier.keyless_run
        OR (earlier.run ->> 'expires_at')::timestamptz < coalesce(excluded.run ->> 'expires_at', 'infinity')::timestamptz;
END
$$;


-- From tenantfair/sql/audit/tenantfair_audit.v2.sql
CREATE FUNCTION tenantfair_actor()
    RETURNS text
    LANGUAGE sql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
    SELECT coalesce(nullif(current_setting('tenantfair.actor', true), ''), 'role:' || session_user::text)
$$;


-- From tenantfair/sql/claim/tenantfair_admissible_head.v1.sql
CREATE FUNCTION tenantfair_admissible_head(p_tenant tenantfair_partition,
        p_policy tenantfair_policy,
        p_request tenantfair_request,
        p_limit integer,
        p_since timestamp with time zone)
    RETURNS TABLE(heads tenantfair_candidate[])
    LANGUAGE sql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
    SELECT ARRAY (
        SELECT ROW(run.id, run.version, NULL, NULL, run.wake_at, run.is_poison, NULL)::tenantfair_candidate
        FROM tenantfair_queue_head(p_tenant.scope_key, p_policy, p_request, least(p_limit, own.room)) AS run
    )
    FROM (SELECT room FROM tenantfair_admission_since(p_tenant, p_policy, p_request.now, p_since) OFFSET 0) AS own
    OFFSET 0
$$;


-- From tenantfair/sql/claim/tenantfair_admission.v3.sql
CREATE FUNCTION tenantfair_admission(p_tenant tenantfair_partition,
        p_policy tenantfair_policy,
        p_now timestamp with time zone)
    RETURNS TABLE(room integer, opens_at timestamp with time zone, reason text)
    LANGUAGE sql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
    SELECT * FROM tenantfair_admission_since(p_tenant, p_policy, p_now, '-infinity')
$$;


-- From tenantfair/sql/claim/tenantfair_admission_since.v1.sql
CREATE FUNCTION tenantfair_admission_since(p_tenant tenantfair_partition,
        p_policy tenantfair_policy,
        p_now timestamp with time zone,
        p_since timestamp with time zone)
    RETURNS TABLE(room integer, opens_at timestamp with time zone, reason text)
    LANGUAGE sql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
    SELECT allowance.*
    FROM (SELECT nullif(coalesce(p_tenant.max_active, p_policy.max_active), 2147483647)) AS own (cap)
    CROSS JOIN LATERAL (
        SELECT own.cap - cardinality(ARRAY (
            SELECT true FROM tenantfair_admitted_since(p_tenant.scope_key, p_since) LIMIT coalesce(own.cap, 0)
        ))
        OFFSET 0
    ) AS slots (free)
    CROSS JOIN tenantfair_allowance(
        p_tenant.paused,
        slots.free,
        coalesce(p_tenant.rate_micros, p_policy.rate_micros),
        coalesce(p_tenant.burst, p_policy.burst, 1),
        p_tenant.bucket_empty_at,
        p_now
    ) AS allowance
$$;


-- From tenantfair/sql/claim/tenantfair_lease_runs.v2.sql
CREATE FUNCTION tenantfair_admissions(p_picks tenantfair_pick[], p_partition tid)
    RETURNS bigint
    LANGUAGE plpgsql IMMUTABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
DECLARE
    v_pick  tenantfair_pick;
    v_count bigint := 0;
BEGIN
    FOREACH v_pick IN ARRAY coalesce(p_picks, '{}') LOOP
        v_count := v_count
            + (v_pick.partition = p_partition AND v_pick.work_class = 'queued_ready' AND NOT v_pick.is_poison)::integer;
    END LOOP;
    RETURN v_count;
END
$$;


-- From tenantfair/sql/claim/tenantfair_admitted.v3.sql
CREATE FUNCTION tenantfair_admitted(p_scope text)
    RETURNS TABLE(queue_name text)
    LANGUAGE sql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
    SELECT * FROM tenantfair_admitted_since(p_scope, '-infinity')
$$;


-- From tenantfair/sql/claim/tenantfair_admitted_since.v1.sql
CREATE FUNCTION tenantfair_admitted_since(p_scope text, p_since timestamp with time zone)
    RETURNS TABLE(queue_name text)
    LANGUAGE sql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
    SELECT run.queue_name FROM tenantfair_run AS run
    WHERE run.scope_key = p_scope AND run.tenant_admitted_at IS NOT NULL AND run.claim_token IS NOT NULL
        AND run.claimed_at >= p_since
    UNION ALL
    SELECT run.queue_name FROM tenantfair_run AS run
    WHERE run.scope_key = p_scope AND run.tenant_admitted_at IS NOT NULL AND run.wake_at IS NOT NULL
$$;


-- From tenantfair/sql/claim/tenantfair_plan_turns.v2.sql
CREATE FUNCTION tenantfair_advance(p_cursor tenantfair_cursor,
        p_plan tenantfair_plan,
        p_picked tenantfair_picked,
        p_is_filled boolean)
    RETURNS tenantfair_cursor
    LANGUAGE plpgsql IMMUTABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
DECLARE
    c_last     CONSTANT integer := p_picked.visited;
    c_position CONSTANT bigint := (p_plan.visits[c_last]).ring_position;
BEGIN
    RETURN ROW(
        p_cursor.queues,
        c_position,
        p_cursor.laps + (c_last > p_plan.in_lap)::integer,
        CASE WHEN c_last > p_plan.in_lap THEN p_plan.next_lap_end ELSE p_cursor.lap_end END,
        CASE
            WHEN NOT p_is_filled OR p_picked.granted[c_last] = p_plan.shares[c_last] THEN 0
            WHEN c_position = p_cursor.ring_position THEN p_picked.granted[c_last] + p_cursor.turn_used
            ELSE p_picked.granted[c_last]
        END
    )::tenantfair_cursor;
END
$$;


-- From tenantfair/sql/batches/tenantfair_fold_batches.v1.sql
CREATE FUNCTION tenantfair_advance_batch(p_batch_id uuid)
    RETURNS boolean
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY INVOKER
    SET search_path=<schema>, pg_temp
AS $$
DECLARE
    v_batch      tenantfair_batch;
    v_has_failed boolean;
    v_members    integer := 0;
    v_reports    integer := 0;
BEGIN
    SELECT * INTO v_batch FROM tenantfair_batch WHERE batch_id = p_batch_id;
    v_batch.stage_error := NULL;
    IF v_batch.cancelled_at IS NULL THEN
        v_has_failed := NOT v_batch.allow_failures AND v_batch.failed + v_batch.cancelled > 0::bigint;
        WHILE NOT v_has_failed AND v_members = 0 AND v_batch.stage < jsonb_array_length(v_batch.stages) LOOP
            SELECT inserted, refusal, refusal IS NOT NULL INTO v_members, v_batch.stage_error, v_has_failed
            FROM tenantfair_insert_stage(v_batch, v_batch.stage + 1, v_batch.stages -> v_batch.stage);
            v_batch.stage := v_batch.stage + (NOT v_has_failed)::integer;
        END LOOP;
        IF v_has_failed AND v_batch.reported_at IS NULL AND v_batch.on_failure IS NOT NULL THEN
            SELECT inserted, coalesce(v_batch.stage_error, refusal) INTO v_reports, v_batch.stage_error
            FROM tenantfair_insert_stage(v_batch, NULL::integer, v_batch.on_failure);
        END IF;
    END IF;

    -- The counts are left alone: under an immediate constraint, another fold has counted the new members already.
    UPDATE tenantfair_batch
    SET
        stage = v_batch.stage,
        stage_error = v_batch.stage_error,
        reported_at = CASE WHEN v_reports > 0 THEN clock_timestamp() ELSE reported_at END,
        finished_at = CASE WHEN v_members = 0 THEN coalesce(finished_at, clock_timestamp()) END
    WHERE batch_id = p_batch_id;
    RETURN v_members + v_reports > 0;
END
$$;


-- From tenantfair/sql/runs/tenantfair_after.v1.sql
CREATE FUNCTION tenantfair_after(p_delay interval)
    RETURNS timestamp with time zone
    LANGUAGE plpgsql STABLE PARALLEL UNSAFE STRICT SECURITY INVOKER
AS $$
BEGIN
    RETURN (statement_timestamp() AT TIME ZONE 'UTC' + p_delay) AT TIME ZONE 'UTC';
END
$$;


-- From tenantfair/sql/claim/tenantfair_admission.v2.sql
CREATE FUNCTION tenantfair_allowance(p_paused boolean,
        p_free integer,
        p_micros bigint,
        p_burst integer,
        p_empty_at timestamp with time zone,
        p_now timestamp with time zone)
    RETURNS TABLE(room integer, opens_at timestamp with time zone, reason text)
    LANGUAGE sql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
    SELECT
        CASE
            WHEN p_paused THEN 0
            WHEN p_micros IS NULL THEN coalesce(p_free, 2147483647)
            ELSE greatest(
                0, least(p_free, p_burst, floor(extract(epoch FROM p_now - p_empty_at) * 1000000 / p_micros))
            )::integer
        END,
        CASE
            WHEN p_paused OR p_free = 0 THEN 'infinity'
            ELSE coalesce(p_empty_at + p_micros * interval '1 microsecond', '-infinity')
        END,
        CASE
            WHEN p_paused THEN 'paused'
            WHEN p_free = 0 THEN 'at_cap'
            WHEN p_empty_at + p_micros * interval '1 microsecond' > p_now THEN 'rate_limited'
        END
$$;


-- From tenantfair/sql/pausing/tenantfair_aside.v1.sql
CREATE FUNCTION tenantfair_aside_at(p_task text)
    RETURNS timestamp with time zone
    LANGUAGE sql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
    SELECT timestamptz '9000-01-02 00:00+00' + interval '1 microsecond'
        * ('x' || left(encode(sha256(convert_to(p_task, 'UTF8')), 'hex'), 11))::bit(44)::bigint
$$;


-- From tenantfair/sql/audit/tenantfair_audit.v2.sql
CREATE FUNCTION tenantfair_audit()
    RETURNS trigger
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
    SET search_path=<schema>, pg_temp
AS $$
DECLARE
    -- A new tenant is compared with the defaults.
    c_old CONSTANT jsonb := coalesce(pg_catalog.to_jsonb(OLD), '{"weight": 1, "paused": false}');
    c_new CONSTANT jsonb := pg_catalog.to_jsonb(NEW);
BEGIN
    IF TG_RELID NOT IN ('tenantfair_policy'::regclass::oid, 'tenantfair_partition'::regclass::oid) THEN
        RAISE EXCEPTION '% fires for the policy and the partitions alone', TG_NAME
            USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    INSERT INTO tenantfair_auditentry (at, actor, action, scope_key, before, after)
    SELECT
        clock_timestamp(), tenantfair_actor(), TG_ARGV[0], c_new ->> 'scope_key',
        pg_catalog.jsonb_object_agg(field, c_old -> field), pg_catalog.jsonb_object_agg(field, c_new -> field)
    FROM pg_catalog.unnest(TG_ARGV[1:]) AS field
    WHERE c_old ->> field IS DISTINCT FROM c_new ->> field
    HAVING count(*) > 0;
    RETURN NULL;
END
$$;


-- From tenantfair/sql/runs/tenantfair_backlog.v1.sql
CREATE FUNCTION tenantfair_backlogs(p_scope_keys text[], p_default integer)
    RETURNS TABLE(scope text,
        quota integer,
        unfinished bigint,
        other text,
        has_left boolean,
        shipment text,
        shipped bigint,
        receipts jsonb)
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
    SET enable_bitmapscan=off
    SET enable_seqscan=off
    SET plan_cache_mode=force_generic_plan
    SET search_path=<schema>, pg_temp
AS $$
DECLARE
    v_shipment jsonb;
BEGIN
    IF NOT (
        tenantfair_caller_may('tenantfair_run'::regclass, 'INSERT'::text)
        OR tenantfair_caller_may('tenantfair_partition'::regclass, 'SELECT'::text)
    ) THEN
        RAISE EXCEPTION 'permission denied for table tenantfair_run' USING ERRCODE = 'insufficient_privilege';
    END IF;
    FOREACH scope IN ARRAY p_scope_keys LOOP
        SELECT
            max_backlog,
            coalesce(moved_to, moving_from, move_state ->> 'held_on'::text),
            moved_to IS NOT NULL,
            move_state -> 'batch'::text,
            jsonb_path_query_array(move_state, '$.received.*.batch'::jsonpath)
        INTO quota, other, has_left, v_shipment, receipts
        FROM tenantfair_partition
        WHERE scope_key = scope;
        quota := coalesce(quota, p_default, 2147483647);
        CONTINUE WHEN quota = 2147483647 AND has_left IS NOT TRUE;
        shipment := v_shipment ->> 'id'::text;
        shipped := 0;
        IF shipment IS NOT NULL THEN
            SELECT count(*) FILTER (WHERE finished_at IS NULL) INTO shipped FROM tenantfair_run
            WHERE id = ANY (ARRAY(
                SELECT jsonb_array_elements_text(coalesce(v_shipment -> 'runs'::text, v_shipment -> 'members'::text))::bigint
            ));
        END IF;
        SELECT unfinished_count INTO unfinished FROM tenantfair_schedule WHERE scope_key = scope;
        unfinished := coalesce(unfinished, 0) + tenantfair_own_delta(scope);
        RETURN NEXT;
    END LOOP;
END
$$;


-- From tenantfair/sql/eras/tenantfair_begin_era.v1.sql
CREATE FUNCTION tenantfair_begin_era()
    RETURNS boolean
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
    SET enable_seqscan=off
    SET jit=off
    SET search_path=<schema>, pg_temp
AS $$
DECLARE
    -- Each open era costs every reader a lookup.
    c_most CONSTANT integer := 8;
    c_deleted CONSTANT bigint := (
        SELECT sum(pg_stat_get_tuples_deleted(relation) + pg_stat_get_xact_tuples_deleted(relation))
        FROM (VALUES ('tenantfair_nudge'::regclass::oid), ('tenantfair_alarm'::regclass::oid)) AS tables (relation)
    );
    v_era  tenantfair_era;
BEGIN
    IF NOT tenantfair_may_change_eras() THEN
        RETURN false;
    END IF;
    SELECT * INTO v_era FROM tenantfair_era ORDER BY newest DESC LIMIT 1;
    IF NOT FOUND THEN
        -- After a restore of some tables, the rows can be of any era.
        v_era.open := ARRAY (
            SELECT era FROM tenantfair_nudge
            UNION SELECT era FROM tenantfair_alarm WHERE coalesce(due_at, claimed_at) IS NOT NULL
            UNION VALUES (1), (0)
            ORDER BY 1 DESC
        );
        v_era.newest := v_era.open[1] + 1;
        INSERT INTO tenantfair_era VALUES (v_era.newest, pg_catalog.array_prepend(v_era.newest, v_era.open), c_deleted);
    -- After a crash, the server's statistics start again at zero.
    ELSIF abs(c_deleted - v_era.began) >= 100 + v_era.carried AND pg_catalog.cardinality(v_era.open) < c_most THEN
        UPDATE tenantfair_era
        SET newest = newest + 1, open = pg_catalog.array_prepend(newest + 1, open), began = c_deleted, carried = 0
        WHERE newest = v_era.newest;
    ELSE
        RETURN pg_catalog.cardinality(v_era.open) > 2;
    END IF;
    RETURN true;
END
$$;


-- From tenantfair/sql/moving/tenantfair_placement.v1.sql
CREATE FUNCTION tenantfair_caller_may(p_table regclass, p_rights text)
    RETURNS boolean
    LANGUAGE sql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
    -- Not current_user, which is the owner here.
    SELECT has_any_column_privilege(
        coalesce(nullif(current_setting('role'), 'none'), session_user::text)::name, p_table::oid, p_rights
    )
$$;


-- From tenantfair/sql/batches/tenantfair_batch_notes.v1.sql
CREATE FUNCTION tenantfair_cancel_batches(p_scope_key text, p_batch_ids uuid[])
    RETURNS SETOF uuid
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
    SET enable_bitmapscan=off
    SET enable_seqscan=off
    SET search_path=<schema>, pg_temp
AS $$
BEGIN
    IF NOT tenantfair_caller_may('tenantfair_run'::regclass, 'UPDATE'::text) THEN
        RAISE EXCEPTION 'permission denied for table tenantfair_run' USING ERRCODE = 'insufficient_privilege';
    END IF;
    RETURN QUERY
    WITH retried AS (
        SELECT batch_id FROM tenantfair_pending
        WHERE xid = pg_current_xact_id() AND delta > 0::bigint AND failed < 0::bigint
    ),
    named AS (
        SELECT pg_catalog.unnest(p_batch_ids) AS batch_id
        UNION
        SELECT batch_id FROM tenantfair_batch WHERE p_batch_ids IS NULL AND scope_key = p_scope_key AND finished_at IS NULL
        UNION
        SELECT batch_id FROM retried WHERE p_batch_ids IS NULL
    )
    INSERT INTO tenantfair_pending (scope_key, delta, due_at, batch_id, cancels)
    SELECT scope_key, 0, 'infinity', batch_id, true
    FROM tenantfair_batch
    WHERE batch_id = ANY (ARRAY (TABLE named))
        -- IS TRUE keeps the lookup on the primary key.
        AND (
            (p_batch_ids IS NOT NULL OR scope_key = p_scope_key)
            AND cancelled_at IS NULL
            AND (finished_at IS NULL OR batch_id IN (TABLE retried))
        ) IS TRUE
    RETURNING batch_id;
END
$$;


-- From tenantfair/sql/claim/tenantfair_lease_runs.v2.sql
CREATE FUNCTION tenantfair_charge_groups(p_picks tenantfair_pick[],
        p_served tid[],
        p_members text[],
        p_policy tenantfair_policy,
        p_now timestamp with time zone)
    RETURNS void
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY INVOKER
AS $$
DECLARE
    v_admitted bigint;
BEGIN
    FOR i IN 1..cardinality(p_members) LOOP
        v_admitted := tenantfair_admissions(p_picks, p_served[i]);
        UPDATE tenantfair_partition AS parent
        SET bucket_empty_at = tenantfair_spend(parent, p_policy, p_now, v_admitted)
        WHERE parent.rate_micros IS NOT NULL AND v_admitted > 0 AND parent.scope_key = (
            -- A parent's own runs were charged to the same bucket already.
            SELECT nullif(group_key, scope_key) FROM tenantfair_partition WHERE scope_key = p_members[i]
        );
    END LOOP;
END
$$;


-- From tenantfair/sql/claim/tenantfair_claim.v2.sql
CREATE FUNCTION tenantfair_claim(p_now timestamp with time zone,
        p_expired_before timestamp with time zone,
        p_demand integer,
        p_max_attempts integer,
        p_preference text,
        p_trace boolean)
    RETURNS TABLE(row_kind text,
        error_reason text,
        run_id uuid,
        tenant_id text,
        task_path text,
        args jsonb,
        kwargs jsonb,
        state jsonb,
        signals jsonb,
        checkpoint_seq bigint,
        failures integer,
        retry_limit integer,
        abandons integer,
        queue_name text,
        backend text,
        enqueued_at timestamp with time zone,
        started_at timestamp with time zone,
        errors jsonb,
        worker_ids jsonb,
        claim_token uuid,
        claimed_at timestamp with time zone,
        claim_attempt integer,
        poisoned_at timestamp with time zone,
        poison_reason text,
        work_class text,
        eligible_at timestamp with time zone,
        call_token uuid,
        transaction_id bigint,
        demand integer,
        visit_ordinal integer,
        outcome_ordinal integer,
        laps_before bigint,
        cursor_before bigint,
        laps_after bigint,
        cursor_after bigint,
        ring_position bigint,
        scope_key text,
        disposition text,
        outcome_count integer,
        epoch_delta bigint,
        inspections integer,
        denials jsonb)
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY INVOKER
    SET search_path=<schema>, pg_temp
AS $$
BEGIN
    RETURN QUERY SELECT * FROM tenantfair_claim_queues(
        p_now, p_expired_before, p_demand, p_max_attempts, p_preference, p_trace, NULL, 0
    );
END
$$;


-- From tenantfair/sql/claim/tenantfair_claim_queues.v2.sql
CREATE FUNCTION tenantfair_claim_queues(p_now timestamp with time zone,
        p_expired_before timestamp with time zone,
        p_demand integer,
        p_max_attempts integer,
        p_preference text,
        p_trace boolean,
        p_queues text[],
        p_reserve integer)
    RETURNS SETOF tenantfair_claim_row
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY INVOKER
    SET enable_bitmapscan=off
    SET enable_hashjoin=off
    SET enable_memoize=off
    SET enable_mergejoin=off
    SET enable_seqscan=off
    SET jit=off
    SET plan_cache_mode=force_generic_plan
    SET search_path=<schema>, pg_temp
AS $$
DECLARE
    c_timeout CONSTANT text := current_setting('lock_timeout');
    v_call    tenantfair_claim_row;
    v_locked  record;
    v_request tenantfair_request;
    v_setting text;
BEGIN
    IF (
        isfinite(p_now) AND p_expired_before <= p_now AND p_demand > 0 AND p_max_attempts > 0 AND p_reserve >= 0
        AND p_trace IS NOT NULL AND coalesce(p_preference, 'ready') IN ('ready', 'expired')
    ) IS NOT TRUE THEN
        RAISE EXCEPTION 'tenantfair_claim needs a finite now, a cutoff not after it, positive demand and attempts, '
            'a preference of ready, expired or null, a trace flag, and a reserve that is not negative'
            USING ERRCODE = 'invalid_parameter_value';
    END IF;
    IF p_queues IS NOT NULL THEN
        -- One set has one cursor, however it is spelled.
        p_queues := ARRAY (SELECT DISTINCT name COLLATE "C" FROM unnest(p_queues) AS name ORDER BY 1);
        IF p_queues = '{}' OR ('' <> ALL (p_queues)) IS NOT TRUE THEN
            RAISE EXCEPTION 'tenantfair_claim_queues needs null or the names of one or more queues'
                USING ERRCODE = 'invalid_parameter_value';
        END IF;
    END IF;

    IF c_timeout = '0' OR c_timeout::interval > interval '250 milliseconds' THEN
        v_setting := set_config('lock_timeout', '250ms', true);
    END IF;
    v_locked := tenantfair_lock_policy();
    v_call.call_token := gen_random_uuid();
    v_call.transaction_id := pg_current_xact_id_if_assigned()::text::bigint;
    v_call.demand := p_demand;
    v_call.outcome_count := 0;
    IF v_locked.refusal IS NULL THEN
        v_call.row_kind := 'call';
        v_call.inspections := 0;
        v_call.denials :=
            '{"partition_lock_skip": 0, "empty_page": 0, "lock_miss": 0, "stale": 0, "cap_debt_denial": 0, "denied": 0}';
        v_request := ROW(
            p_now, tenantfair_cutoff((v_locked.policy).lease_recovery, p_expired_before), p_demand, p_max_attempts,
            p_preference, p_queues
        );
        IF (v_locked.policy).queue_limits = '{}' OR NOT (v_locked.policy).queue_limits ?| p_queues THEN
            RETURN QUERY
            SELECT * FROM tenantfair_walk(v_request, p_reserve, p_trace, v_locked.policy, v_locked.version, v_call);
        ELSE
            RETURN QUERY SELECT * FROM tenantfair_walk_sets(v_request, p_reserve, p_trace, v_locked.policy, v_call);
        END IF;
    ELSE
        v_call.row_kind := 'error';
        v_call.error_reason := v_locked.refusal;
        v_call.disposition := v_locked.phase;
        v_call.epoch_delta := 0;
        RETURN NEXT v_call;
    END IF;
    v_setting := set_config('lock_timeout', c_timeout, true);
END
$$;


-- From tenantfair/sql/claim/tenantfair_claimed_run.v1.sql
CREATE FUNCTION tenantfair_claimed_run(p_run_id uuid)
    RETURNS tenantfair_run
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE STRICT SECURITY INVOKER
    SET enable_seqscan=off
AS $$
BEGIN
    RETURN (SELECT run FROM tenantfair_run AS run WHERE run.run_id = p_run_id);
END
$$;


-- From tenantfair/sql/eras/tenantfair_close_eras.v1.sql
CREATE FUNCTION tenantfair_close_eras()
    RETURNS void
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
    SET enable_bitmapscan=off
    SET enable_seqscan=off
    SET jit=off
    SET lock_timeout=250ms
    SET plan_cache_mode=force_generic_plan
    SET search_path=<schema>, pg_temp
AS $$
DECLARE
    c_table  CONSTANT oid := 'tenantfair_era'::regclass::oid;
    -- Claims wait for this call. The next sweep goes on where it stops.
    c_most   CONSTANT integer := 2048;
    v_era    tenantfair_era;
    v_old    bigint;
    v_rows   tid[];
    v_left   integer := c_most;
BEGIN
    IF NOT tenantfair_may_change_eras() THEN
        RETURN;
    END IF;
    SELECT * INTO v_era FROM tenantfair_era ORDER BY newest DESC LIMIT 1;
    FOREACH v_old IN ARRAY coalesce(v_era.open[2:], '{}') LOOP
        CONTINUE WHEN v_old = 0
            OR v_old::text = current_setting('tenantfair.era_' || c_table::text, true)
            OR NOT pg_try_advisory_xact_lock(c_table::integer, (v_old % 2147483648)::integer);
        -- The lock of tenantfair_lock_policy: a claim must not park rows that are being moved.
        PERFORM pg_advisory_xact_lock(8386095534873608192 | 'tenantfair_policy'::regclass::oid::bigint);

        -- A bulk of timers goes to era 0 once, and is not carried from era to era until it is due.
        v_rows := ARRAY (
            SELECT ctid FROM tenantfair_alarm WHERE era = v_old AND due_at > statement_timestamp() + interval '1 minute'
            ORDER BY due_at DESC LIMIT c_most
        );
        IF pg_catalog.cardinality(v_rows) = c_most THEN
            UPDATE tenantfair_alarm SET era = 0 WHERE ctid = ANY (v_rows);
            EXIT;
        END IF;

        v_rows := ARRAY (SELECT ctid FROM tenantfair_nudge WHERE era = v_old AND pg_catalog.num_nulls(era) = 0 LIMIT v_left);
        UPDATE tenantfair_nudge SET era = v_era.newest WHERE ctid = ANY (v_rows);
        v_left := v_left - pg_catalog.cardinality(v_rows);
        v_rows := ARRAY (
            SELECT ctid FROM tenantfair_alarm WHERE era = v_old AND due_at IS NOT NULL
            UNION ALL
            SELECT ctid FROM tenantfair_alarm WHERE era = v_old AND claimed_at IS NOT NULL AND due_at IS NULL
            LIMIT v_left
        );
        UPDATE tenantfair_alarm SET era = v_era.newest WHERE ctid = ANY (v_rows);
        v_left := v_left - pg_catalog.cardinality(v_rows);
        EXIT WHEN v_left = 0;
        v_era.open := pg_catalog.array_remove(v_era.open, v_old);
    END LOOP;
    UPDATE tenantfair_era SET open = v_era.open, carried = carried + c_most - v_left
    WHERE newest = v_era.newest AND (v_left < c_most OR pg_catalog.cardinality(open) > pg_catalog.cardinality(v_era.open));
EXCEPTION WHEN lock_not_available THEN
    -- The next sweep tries again.
    RETURN;
END
$$;


-- From tenantfair/sql/queues/tenantfair_contenders.v1.sql
CREATE FUNCTION tenantfair_contenders(p_sets text[],
        p_most integer,
        p_request tenantfair_request,
        p_policy tenantfair_policy)
    RETURNS TABLE(ring_position bigint,
        set_name text,
        weight integer,
        lent_at timestamp with time zone,
        running integer,
        in_set integer,
        in_unlimited integer)
    LANGUAGE plpgsql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
DECLARE
    c_queues CONSTANT text[] := ARRAY (
        SELECT name FROM unnest(coalesce(p_request.queues, tenantfair_nudged_queues('[]'))) AS name
        WHERE CASE WHEN p_policy.queue_limits ? name THEN name ELSE '' END = ANY (p_sets)
    );
BEGIN
    RETURN QUERY
    WITH busy AS (
        SELECT turn.ring_position, array_agg(live.set_name) AS sets
        FROM (
            SELECT run.scope_key, array_agg(CASE WHEN p_policy.queue_limits ? run.queue_name THEN run.queue_name ELSE '' END::text)
            FROM (
                SELECT run.scope_key, run.queue_name FROM tenantfair_run AS run
                WHERE run.claim_token IS NOT NULL AND run.claimed_at >= p_request.expired_before
                    AND (run.queue_name = ANY (p_request.queues)) IS NOT FALSE
                ORDER BY run.scope_key, run.claimed_at
            ) AS run
            GROUP BY run.scope_key
        ) AS tenant (scope_key, sets)
        CROSS JOIN LATERAL (SELECT * FROM tenantfair_turn_of(tenant.scope_key) OFFSET 0) AS turn
        CROSS JOIN unnest(tenant.sets) AS live (set_name)
        GROUP BY turn.ring_position
    ),
    idle AS (
        SELECT ring.ring_position, '{}'::text[] FROM tenantfair_ring(0, tenantfair_lap_end(), c_queues) AS ring
        WHERE ring.ring_position NOT IN (SELECT busy.ring_position FROM busy)
        LIMIT p_most
    )
    SELECT
        own.ring_position, waits.name, part.weight::integer, part.lent_at, cardinality(own.sets),
        cardinality(array_positions(own.sets, waits.name)), cardinality(array_positions(own.sets, ''))
    FROM (TABLE busy UNION ALL TABLE idle) AS own
    CROSS JOIN LATERAL (
        SELECT DISTINCT name FROM tenantfair_nudge AS nudge CROSS JOIN unnest(p_sets) AS name
        WHERE nudge.ring_position > 0 AND nudge.ring_position = own.ring_position AND CASE
            WHEN name = '' AND NOT p_policy.queue_limits ? nudge.queue_name THEN nudge.queue_name = ANY (c_queues || ''::text)
            ELSE nudge.queue_name IN (name, '')
        END
    ) AS waits
    CROSS JOIN LATERAL (
        SELECT part.weight, part.lent_at FROM tenantfair_partition AS part
        WHERE part.scope_key = (SELECT place.scope_key FROM tenantfair_schedule AS place WHERE place.ring_position = own.ring_position)
        LIMIT 1
    ) AS part;
END
$$;


-- From tenantfair/sql/claim/tenantfair_admission.v2.sql
CREATE FUNCTION tenantfair_cutoff(p_recovery text, p_expired_before timestamp with time zone)
    RETURNS timestamp with time zone
    LANGUAGE sql IMMUTABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
    SELECT CASE WHEN p_recovery = 'manual' THEN '-infinity' ELSE p_expired_before END
$$;


-- From tenantfair/sql/runs/tenantfair_take_key.v1.sql
CREATE FUNCTION tenantfair_debounce()
    RETURNS trigger
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
    SET enable_bitmapscan=off
    SET enable_seqscan=off
    SET plan_cache_mode=force_generic_plan
    SET search_path=<schema>, pg_temp
AS $$
BEGIN
    IF TG_RELID <> 'tenantfair_absorbed'::regclass::oid THEN
        RAISE EXCEPTION '% fires for tenantfair_absorbed alone', TG_NAME USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    -- The event of the run's first enqueue does the work.
    IF OLD.keyless_run = NEW.keyless_run THEN
        NULL;
    ELSIF tenantfair_take_key(NEW.keyless_run) THEN
        -- If an enqueue that expires later has replaced the first, the record stays, unless the run was taken back.
        DELETE FROM tenantfair_absorbed WHERE id = NEW.id AND keyless_run = NEW.keyless_run AND (
            run = NEW.run OR NOT EXISTS (SELECT FROM tenantfair_run WHERE id = NEW.keyless_run AND finished_at IS NULL)
        );
    ELSE
        UPDATE tenantfair_run
        SET
            status = 'cancelled', wake_at = NULL, finished_at = clock_timestamp(), updated_at = clock_timestamp(),
            errors = '[{
                "exception_class_path": "tenantfair.exceptions.RunSuperseded",
                "traceback": "tenantfair.exceptions.RunSuperseded: another run with the same key does the work"
            }]'
        WHERE id = NEW.keyless_run;
    END IF;
    RETURN NULL;
END
$$;


-- From tenantfair/sql/queues/tenantfair_divide_loans.v1.sql
CREATE FUNCTION tenantfair_divide_loans(p_lendable integer,
        p_spent jsonb,
        p_request tenantfair_request,
        p_policy tenantfair_policy)
    RETURNS TABLE(set_name text, loans integer, takers bigint[], passed bigint[])
    LANGUAGE plpgsql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
DECLARE
    c_open CONSTANT text[] := ARRAY (SELECT name FROM tenantfair_sets(p_request, p_policy, p_lendable) WHERE room > 0);
BEGIN
    RETURN QUERY
    WITH waiting AS (
        SELECT * FROM tenantfair_contenders(c_open, 0, p_request, p_policy) WHERE running >= weight
    ),
    borrower AS (
        SELECT DISTINCT ON (ring_position) * FROM waiting
        WHERE (p_spent -> waiting.set_name @> to_jsonb(ring_position)) IS NOT TRUE
        ORDER BY ring_position, in_set, array_position(c_open, waiting.set_name)
    ),
    part AS (
        SELECT loan.set_name, count(*)::integer AS loans, array_agg(DISTINCT ring_position) AS takers
        FROM (
            SELECT borrower.* FROM borrower CROSS JOIN generate_series(0, p_lendable - 1) AS earlier
            ORDER BY (running + earlier)::float8 / weight, lent_at NULLS FIRST, ring_position
            LIMIT p_lendable
        ) AS loan
        GROUP BY loan.set_name
    )
    SELECT part.*, ARRAY (SELECT ring_position FROM waiting WHERE ring_position <> ALL (part.takers)) FROM part;
END
$$;


-- From tenantfair/sql/parking/tenantfair_park.v2.sql
CREATE FUNCTION tenantfair_drop_nudges(p_after bigint)
    RETURNS void
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY INVOKER
AS $$
DECLARE
    v_row      record;
    v_needless tid[] := '{}';
BEGIN
    FOR v_row IN
        SELECT nudge.ctid, is_needless FROM tenantfair_nudge AS nudge, tenantfair_needless(ring_position, scope_key)
        WHERE ring_position > 0 AND ring_position > p_after ORDER BY ring_position LIMIT 8192
    LOOP
        EXIT WHEN NOT v_row.is_needless;
        v_needless := v_needless || v_row.ctid;
    END LOOP;
    DELETE FROM tenantfair_nudge WHERE ctid = ANY (v_needless);
END
$$;


-- From tenantfair/sql/pausing/tenantfair_pause_end.v1.sql
CREATE FUNCTION tenantfair_drop_pause_end()
    RETURNS trigger
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY INVOKER
    SET search_path=<schema>, pg_temp
AS $$
BEGIN
    NEW.paused_until := NULL;
    RETURN NEW;
END
$$;


-- From tenantfair/sql/parking/tenantfair_drop_timers.v3.sql
CREATE FUNCTION tenantfair_drop_timers(p_now timestamp with time zone)
    RETURNS void
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY INVOKER
AS $$
DECLARE
    v_row      record;
    v_needless tid[] := '{}';
    v_needed   integer := 0;
BEGIN
    FOR v_row IN
        SELECT alarm.ctid, is_needless FROM tenantfair_alarm AS alarm, tenantfair_needless(ring_position, scope_key)
        WHERE era = ANY (tenantfair_eras()) AND due_at > 'epoch' AND due_at <= p_now ORDER BY era, due_at LIMIT 8192
    LOOP
        IF v_row.is_needless THEN
            v_needless := v_needless || v_row.ctid;
        ELSE
            v_needed := v_needed + 1;
            EXIT WHEN v_needed > 8 + cardinality(v_needless);
        END IF;
    END LOOP;
    DELETE FROM tenantfair_alarm WHERE ctid = ANY (v_needless);
END
$$;


-- From tenantfair/sql/parking/tenantfair_due_alarms.v3.sql
CREATE FUNCTION tenantfair_due_alarms(p_now timestamp with time zone,
        p_expired_before timestamp with time zone,
        p_limit integer)
    RETURNS SETOF tenantfair_alarm
    LANGUAGE sql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
    WITH open (era) AS (SELECT unnest(tenantfair_eras()))
    (
        SELECT alarm.* FROM open CROSS JOIN LATERAL (
            SELECT * FROM tenantfair_alarm WHERE era = open.era AND due_at > 'epoch' AND due_at <= p_now ORDER BY due_at LIMIT p_limit
        ) AS alarm
        ORDER BY due_at LIMIT p_limit
    )
    UNION ALL
    (
        SELECT alarm.* FROM open CROSS JOIN LATERAL (
            SELECT * FROM tenantfair_alarm WHERE era = open.era AND claimed_at < p_expired_before ORDER BY claimed_at LIMIT p_limit
        ) AS alarm
        ORDER BY claimed_at LIMIT p_limit
    )
    UNION ALL
    (
        SELECT alarm.* FROM open CROSS JOIN LATERAL (
            SELECT * FROM tenantfair_alarm WHERE era = open.era AND recheck_since IS NOT NULL ORDER BY recheck_since LIMIT p_limit
        ) AS alarm
        ORDER BY recheck_since LIMIT p_limit
    )
$$;


-- From tenantfair/sql/claim/tenantfair_walk.v2.sql
CREATE FUNCTION tenantfair_end_visits(p_plan tenantfair_plan,
        p_picked tenantfair_picked,
        p_is_filled boolean,
        p_policy tenantfair_policy,
        p_request tenantfair_request,
        OUT denials text[],
        OUT has_moved boolean)
    RETURNS record
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY INVOKER
AS $$
DECLARE
    v_parked  bigint[];
    v_reasons jsonb;
BEGIN
    FOR i IN 1..p_picked.visited LOOP
        IF p_picked.is_spent[i] OR (p_plan.visits[i]).is_untidy
            OR p_picked.granted[i] < p_plan.shares[i] AND NOT (p_is_filled AND i = p_picked.visited)
        THEN
            v_parked := v_parked || (p_plan.visits[i]).ring_position;
        END IF;
    END LOOP;
    IF v_parked IS NULL THEN
        RETURN;
    END IF;
    v_reasons := tenantfair_park(v_parked, p_policy, p_request.now, p_request.expired_before);
    has_moved := tenantfair_has_moved(v_parked, v_reasons);
    FOR i IN 1..p_picked.visited LOOP
        CONTINUE WHEN p_picked.granted[i] > 0;
        denials[i] := coalesce(
            CASE WHEN (p_plan.visits[i]).is_skipped THEN 'partition_lock_skip' END,
            nullif(p_picked.misses[i], 'cut_short'),
            replace(v_reasons ->> (p_plan.visits[i]).ring_position::text, 'at_cap', 'cap_debt_denial'),
            'empty_page'
        );
    END LOOP;
END
$$;


-- From tenantfair/sql/parking/tenantfair_roster.v1.sql
CREATE FUNCTION tenantfair_enlist(p_scope text,
        p_due_at timestamp with time zone DEFAULT NULL::timestamp with time zone)
    RETURNS boolean
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY INVOKER
    SET enable_bitmapscan=off
    SET enable_seqscan=off
    SET jit=off
    SET plan_cache_mode=force_generic_plan
    SET search_path=<schema>, pg_temp
AS $$
DECLARE
    c_member CONSTANT tenantfair_partition := (SELECT part FROM tenantfair_partition AS part WHERE part.scope_key = p_scope);
    v_holds  boolean;
BEGIN
    IF c_member.group_key IS NULL THEN
        RETURN false;
    END IF;
    -- Without admitted runs all its work is queued, so a group without room need not look at it.
    v_holds := tenantfair_holds_slots(p_scope);
    IF p_due_at IS NULL THEN
        INSERT INTO tenantfair_roster (group_key, scope_key, is_queued, queue_name, line, queue_sets, is_for_rest, turn)
        SELECT c_member.group_key, p_scope, NOT v_holds, '', place.* FROM tenantfair_places(c_member) AS place;
    ELSE
        INSERT INTO tenantfair_roster (group_key, scope_key, is_queued, due_at, ready_at)
        VALUES (c_member.group_key, p_scope, NOT v_holds, p_due_at, p_due_at);
    END IF;
    IF v_holds THEN
        INSERT INTO tenantfair_roster (group_key, scope_key, holds_slots)
        SELECT c_member.group_key, p_scope, true
        WHERE NOT EXISTS (
            SELECT FROM tenantfair_roster WHERE group_key = c_member.group_key AND scope_key = p_scope AND holds_slots
        );
    END IF;
    RETURN true;
END
$$;


-- From tenantfair/sql/eras/tenantfair_eras.v1.sql
CREATE FUNCTION tenantfair_eras()
    RETURNS bigint[]
    LANGUAGE plpgsql STABLE PARALLEL UNSAFE SECURITY DEFINER
    SET enable_seqscan=off
    SET search_path=<schema>, pg_temp
AS $$
BEGIN
    RETURN coalesce((SELECT open FROM tenantfair_era ORDER BY newest DESC LIMIT 1), '{1,0}');
END
$$;


-- From tenantfair/sql/leases/tenantfair_expired_before.v1.sql
CREATE FUNCTION tenantfair_expired_before()
    RETURNS timestamp with time zone
    LANGUAGE sql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
    SELECT statement_timestamp() - make_interval(secs => coalesce(max(lease_seconds), 60)) FROM tenantfair_policy
$$;


-- From tenantfair/sql/explain/tenantfair_explain.v2.sql
CREATE FUNCTION tenantfair_explain(p_run_id uuid, p_now timestamp with time zone, p_queues text[], p_limit integer)
    RETURNS TABLE(reason text,
        run_id uuid,
        tenant_id text,
        queue text,
        status text,
        due_at timestamp with time zone,
        lease_expired boolean,
        will_be_poisoned boolean,
        is_legacy boolean,
        limited_by text,
        parent text,
        running integer,
        idle_slots integer,
        cap integer,
        next_token_at timestamp with time zone,
        ahead integer)
    LANGUAGE plpgsql STABLE PARALLEL UNSAFE SECURITY INVOKER
    SET enable_bitmapscan=off
    SET enable_hashjoin=off
    SET enable_memoize=off
    SET enable_mergejoin=off
    SET enable_seqscan=off
    SET jit=off
    SET plan_cache_mode=force_generic_plan
    SET search_path=<schema>, pg_temp
AS $$
DECLARE
    c_policy CONSTANT tenantfair_policy := (SELECT policy FROM tenantfair_policy AS policy WHERE policy.id = 1);
    c_lease  CONSTANT interval := make_interval(secs => c_policy.lease_seconds);
    c_cutoff CONSTANT timestamptz := tenantfair_cutoff(c_policy.lease_recovery, p_now - c_lease);
    c_run    CONSTANT tenantfair_run := (SELECT run FROM tenantfair_run AS run WHERE run.run_id = p_run_id);
    v_tenant tenantfair_partition := (SELECT part FROM tenantfair_partition AS part WHERE part.scope_key = c_run.scope_key);
    c_parent CONSTANT tenantfair_partition := (
        SELECT part FROM tenantfair_partition AS part WHERE part.scope_key = v_tenant.group_key
    );
    v_limit  record;
BEGIN
    IF c_run.id IS NULL THEN
        RETURN;
    END IF;
    -- A new tenant gets its row when the transaction that enqueued commits.
    v_tenant.scope_key := c_run.scope_key;
    v_tenant.paused := v_tenant.paused IS TRUE;

    run_id := c_run.run_id;
    tenant_id := c_run.tenant_id;
    queue := c_run.queue_name;
    status := c_run.status;
    is_legacy := c_policy.admission_mode IS DISTINCT FROM 'tenant_fair';
    lease_expired := (c_run.claimed_at < p_now - c_lease) IS TRUE;
    due_at := CASE WHEN lease_expired THEN c_run.claimed_at + c_lease ELSE c_run.wake_at END;
    reason := CASE
        WHEN c_run.claim_token IS NOT NULL AND NOT lease_expired THEN 'running'
        WHEN c_run.finished_at IS NOT NULL THEN 'finished'
        WHEN c_run.wake_at > p_now THEN 'scheduled'
        WHEN c_run.status = 'waiting' OR lease_expired AND c_run.claimed_at >= c_cutoff THEN 'waiting'
        WHEN c_run.poisoned_at IS NOT NULL THEN 'poisoned'
    END;
    will_be_poisoned := (reason IS NULL AND c_run.claim_attempts >= c_policy.max_attempts) IS TRUE;
    -- The legacy engine knows no limits and no tenants.
    IF reason IS NOT NULL OR is_legacy THEN
        RETURN NEXT;
        RETURN;
    END IF;

    SELECT * INTO v_limit FROM tenantfair_holding_limit(c_run, v_tenant, c_parent, c_policy, p_now);
    reason := v_limit.reason;
    limited_by := v_limit.owner;
    parent := CASE limited_by WHEN 'parent' THEN c_parent.scope_key END;
    IF reason = 'at_cap' THEN
        cap := v_limit.cap;
        -- More than the cap after it was lowered.
        SELECT slots.used, slots.idle INTO running, idle_slots
        FROM tenantfair_slots_used(c_run, limited_by, parent, p_now - c_lease, cap + 1000::bigint) AS slots;
    ELSIF reason = 'rate_limited' THEN
        next_token_at := v_limit.opens_at;
    END IF;

    IF p_limit IS NOT NULL AND reason IS DISTINCT FROM 'paused' THEN
        ahead := tenantfair_runs_ahead(
            c_run, v_tenant, c_policy, ROW(p_now, c_cutoff, 1, c_policy.max_attempts, NULL, p_queues), p_limit
        );
        reason := coalesce(reason, CASE WHEN ahead > 0 THEN 'behind_own_runs' END);
    END IF;
    RETURN NEXT;
END
$$;


-- From tenantfair/sql/parking/tenantfair_find_lost.v3.sql
CREATE FUNCTION tenantfair_find_lost(p_now timestamp with time zone,
        p_after bigint,
        p_limit integer,
        OUT last bigint,
        OUT lost text[])
    RETURNS record
    LANGUAGE plpgsql STABLE PARALLEL UNSAFE SECURITY INVOKER
    SET enable_bitmapscan=off
    SET enable_hashjoin=off
    SET enable_memoize=off
    SET enable_mergejoin=off
    SET enable_seqscan=off
    SET jit=off
    SET plan_cache_mode=force_generic_plan
    SET search_path=<schema>, pg_temp
AS $$
DECLARE
    c_policy CONSTANT tenantfair_policy :=
        (SELECT policy FROM tenantfair_policy AS policy WHERE policy.id = 1 AND policy.admission_mode = 'tenant_fair');
    c_cutoff CONSTANT timestamptz :=
        tenantfair_cutoff(c_policy.lease_recovery, p_now - make_interval(secs => c_policy.lease_seconds));
    c_eras   CONSTANT bigint[] := tenantfair_eras();
BEGIN
    WITH stretch AS MATERIALIZED (
        SELECT ring_position, scope_key FROM tenantfair_schedule
        WHERE in_ring AND ring_position > p_after AND c_policy.id IS NOT NULL
        ORDER BY ring_position LIMIT p_limit
    ),
    turn AS MATERIALIZED (
        SELECT
            turn.*,
            array_agg(stretch.scope_key) AS members,
            (SELECT part FROM tenantfair_partition AS part WHERE part.scope_key = turn.scope_key) AS tenant
        FROM stretch CROSS JOIN tenantfair_turn_of(stretch.scope_key) AS turn
        GROUP BY turn.ring_position, turn.scope_key
    )
    SELECT
        (SELECT max(ring_position) FROM stretch HAVING count(*) = p_limit),
        ARRAY (
            SELECT turn.scope_key
            FROM turn
            WHERE (
                SELECT true
                FROM (
                    SELECT * FROM (SELECT * FROM tenantfair_tenant_work(turn.tenant, c_policy, p_now, c_cutoff) OFFSET 0) AS own
                    WHERE (turn.tenant).group_key IS NULL
                    UNION ALL
                    SELECT * FROM tenantfair_work_in_group(turn.tenant, turn.members, c_policy, p_now, c_cutoff)
                    WHERE (turn.tenant).group_key IS NOT NULL
                    OFFSET 0
                ) AS work
                WHERE work.ready_at <= p_now
                    AND tenantfair_next_nudged(turn.ring_position - 1, turn.ring_position, ARRAY[work.queue_name], c_eras) IS NULL
                LIMIT 1
            ) AND (
                SELECT true
                FROM (SELECT * FROM tenantfair_alarm WHERE ring_position = turn.ring_position OFFSET 0) AS alarm
                WHERE alarm.era = ANY (c_eras) AND (alarm.due_at <= p_now OR alarm.claimed_at < c_cutoff)
                LIMIT 1
            ) IS NULL
            UNION
            SELECT member.scope_key FROM turn CROSS JOIN unnest(turn.members) AS member (scope_key)
            WHERE (turn.tenant).group_key IS NOT NULL AND tenantfair_is_unlisted(member.scope_key, p_now, c_policy, p_now, c_cutoff)
        )
    INTO last, lost;
    IF lost <> '{}' THEN
        -- A write that overlapped a change of the tenant's parent left its row at the former position. That is no
        -- loss: parking follows the tenant that a row names.
        lost := ARRAY (
            SELECT unnest(lost)
            EXCEPT
            SELECT unnest(ARRAY[turn.scope_key, written.scope_key])
            FROM (
                SELECT ring_position, scope_key FROM tenantfair_nudge WHERE era = ANY (c_eras) AND num_nulls(era) = 0
                UNION
                SELECT ring_position, scope_key FROM tenantfair_due_alarms(p_now, c_cutoff, NULL)
            ) AS written
            CROSS JOIN tenantfair_turn_of(written.scope_key) AS turn
            WHERE turn.ring_position <> written.ring_position
            ORDER BY 1
        );
    END IF;
END
$$;


-- From tenantfair/sql/schema/tenantfair_fold.v4.sql
CREATE FUNCTION tenantfair_fold()
    RETURNS void
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
    SET enable_bitmapscan=off
    SET enable_seqscan=off
    SET plan_cache_mode=force_generic_plan
    SET search_path=<schema>, pg_temp
AS $$
DECLARE
    c_fold_opened CONSTANT text := 'tenantfair.fold_opened_' || 'tenantfair_run'::regclass::oid::text;
    c_noted_scope CONSTANT text := 'tenantfair.noted_scope_' || 'tenantfair_run'::regclass::oid::text;
    c_delta_since CONSTANT text := 'tenantfair.delta_since_' || 'tenantfair_run'::regclass::oid::text;
    c_folding     CONSTANT text := 'tenantfair.folding_' || 'tenantfair_run'::regclass::oid::text;
    v_scopes text[];
    v_deltas bigint[];
    v_due    timestamptz[];
    v_sums   jsonb;
    v_locked text[];
    v_width  integer;
    v_open   text[];
    v_done   text[];
    v_note   record;
    v_taken  tenantfair_pending;
    v_batch_notes  tenantfair_pending[];
    v_key_notes    tenantfair_pending[];
    v_must_lock    text[];
    v_count  integer := 0;
    v_passed integer;
    v_now    timestamptz;
    v_marker text;
BEGIN
    -- What updates have added up and not noted yet (tenantfair_run_updated). They start afresh after this fold, so
    -- that the next one notes its row and opens another. Any role can write a setting, so it counts only beside the
    -- note that the adding up began with: to make that takes the right to update runs.
    IF current_setting(c_delta_since, true) <> '' THEN
        INSERT INTO tenantfair_pending (xid, opens, scope_key, delta, due_at)
        SELECT note.xid, false, note.scope_key, current_setting(c_delta_since)::bigint, 'infinity'
        FROM tenantfair_pending AS note
        WHERE note.xid = pg_current_xact_id()
            AND note.gathers
            AND ':' || note.scope_key = substr(current_setting(c_noted_scope, true), 2)
        LIMIT 1;
        IF NOT FOUND THEN
            RAISE EXCEPTION 'the setting % may only be set by the triggers', c_delta_since
                USING ERRCODE = 'integrity_constraint_violation';
        END IF;
        v_marker := set_config(c_delta_since, '', true);
    END IF;
    v_marker := set_config(c_noted_scope, '', true);
    v_marker := set_config(c_fold_opened, '', true);

    -- Added up in a loop: for a single enqueue, starting aggregates would take longer than this.
    FOR v_taken IN
        WITH taken AS (DELETE FROM tenantfair_pending WHERE xid = pg_current_xact_id() RETURNING *)
        SELECT * FROM taken ORDER BY scope_key
    LOOP
        IF v_taken.scope_key IS DISTINCT FROM v_scopes[v_count] THEN
            v_count := v_count + 1;
            v_scopes[v_count] := v_taken.scope_key;
        END IF;
        v_deltas[v_count] := coalesce(v_deltas[v_count], 0) + v_taken.delta;
        v_due[v_count] := least(v_due[v_count], v_taken.due_at);
        IF v_taken.batch_id IS NOT NULL THEN
            v_batch_notes := pg_catalog.array_append(v_batch_notes, v_taken);
            v_must_lock[v_count] := v_taken.scope_key;
        ELSIF v_taken.serial_key IS NOT NULL THEN
            v_key_notes := pg_catalog.array_append(v_key_notes, v_taken);
            v_must_lock[v_count] := v_taken.scope_key;
        END IF;
    END LOOP;
    IF v_count = 0 THEN
        RETURN;
    END IF;

    -- Before any count is locked, so that nobody waits for a new partition while holding one; with a single
    -- scope there is none to hold. The subquery, unlike a join, is looked up by key whatever the plan assumes
    -- about the size of the ring. It comes first, because ON CONFLICT alone would wait for an open update of the row.
    IF v_count > 1 AND 0::bigint < ANY (v_deltas) THEN
        -- step: new_partitions
        INSERT INTO tenantfair_partition (scope_key)
        SELECT wanted.scope_key
        FROM unnest(v_scopes, v_deltas) AS wanted (scope_key, delta)
        WHERE wanted.delta <> 0::bigint AND (
            SELECT TRUE FROM tenantfair_partition AS existing WHERE existing.scope_key = wanted.scope_key
        ) IS NULL
        ORDER BY wanted.scope_key
        ON CONFLICT DO NOTHING;
    END IF;

    v_sums := jsonb_object(v_scopes, v_deltas::text[]);
    v_locked := v_scopes;
    IF 0::bigint = ANY (v_deltas) THEN
        -- A count that stays is locked only for a batch, a serial key, or a tenant that may have just joined its group. A
        -- tenant's last finish nudges only a group that it can see, so that commit and this one must not overlap.
        v_locked := ARRAY (
            SELECT note.scope_key FROM unnest(v_scopes, v_deltas) AS note (scope_key, delta)
            WHERE note.delta <> 0::bigint
                OR note.scope_key = ANY (v_must_lock)
                OR (SELECT group_key FROM tenantfair_partition WHERE scope_key = note.scope_key) IS NOT NULL
        );
    END IF;

    v_marker := set_config(c_folding, pg_current_xact_id()::text, true);
    -- A tenant that gains runs may have been deleted meanwhile, and must be made anew before a later count is locked.
    -- So such a fold takes one count at a time. Finishes take all at once.
    v_width := CASE WHEN 0::bigint < ANY (v_deltas) THEN 1 ELSE v_count END;
    FOR v_first IN 1..pg_catalog.cardinality(v_locked) BY v_width LOOP
        v_open := v_locked[v_first:v_first + v_width - 1];
        FOR v_try IN 1..2 LOOP
            -- The index returns the rows, and so locks them, in the order of their scopes.
            -- step: count
            WITH counted AS (
                UPDATE tenantfair_schedule SET unfinished_count = unfinished_count + (v_sums ->> scope_key)::bigint
                WHERE scope_key = ANY (v_open)
                RETURNING scope_key
            )
            SELECT ARRAY (TABLE counted) INTO v_done;
            EXIT WHEN pg_catalog.cardinality(v_done) = pg_catalog.cardinality(v_open);
            -- The others are new, or were deleted while this commit waited for them.
            v_open := ARRAY (SELECT pg_catalog.unnest(v_open) EXCEPT SELECT pg_catalog.unnest(v_done) ORDER BY 1);
            IF v_try = 2 THEN
                RAISE EXCEPTION 'partition % has no ring position', quote_literal(v_open[1])
                    USING ERRCODE = 'foreign_key_violation';
            END IF;
            -- step: new_partition
            INSERT INTO tenantfair_partition (scope_key) SELECT pg_catalog.unnest(v_open) ON CONFLICT DO NOTHING;
        END LOOP;
    END LOOP;
    v_marker := set_config(c_folding, '', true);
    v_now := clock_timestamp();

    IF v_key_notes IS NOT NULL THEN
        FOR v_passed IN SELECT pg_catalog.array_position(v_scopes, scope) FROM tenantfair_pass_keys(v_key_notes) AS scope LOOP
            v_due[v_passed] := least(v_due[v_passed], v_now);
        END LOOP;
    END IF;

    -- A statement of its own, so that it sees the commits that the counts have waited for. It nudges the usual
    -- tenants and leaves the others to the loop.
    -- step: nudge
    FOR v_note IN
        WITH note AS (
            SELECT
                note.*, part.group_key, ring.*,
                -- A guess that a limit holds the new runs back. The last finish of a tenant leaves its alarm behind.
                isfinite(note.due_at) AND (
                    part.paused
                    OR part.group_key IS NULL AND ring.unfinished_count > note.delta
                        AND EXISTS (SELECT FROM tenantfair_limited_alarms(ring.ring_position))
                ) AS is_held
            FROM unnest(v_scopes, v_deltas, v_due) AS note (scope_key, delta, due_at)
            CROSS JOIN LATERAL (SELECT group_key, paused FROM tenantfair_partition WHERE scope_key = note.scope_key LIMIT 1) AS part
            CROSS JOIN LATERAL (
                SELECT ring_position, unfinished_count FROM tenantfair_schedule WHERE scope_key = note.scope_key LIMIT 1
            ) AS ring
            WHERE note.due_at < 'infinity' AND (ring.unfinished_count > 0 OR part.group_key IS NOT NULL)
        ),
        nudged AS (
            INSERT INTO tenantfair_nudge (ring_position, scope_key)
            SELECT ring_position, scope_key FROM note WHERE group_key IS NULL AND due_at <= v_now AND NOT is_held
        )
        SELECT * FROM note WHERE NOT (group_key IS NULL AND due_at <= v_now AND NOT is_held)
    LOOP
        IF v_note.group_key IS NOT NULL THEN
            SELECT
                turn.ring_position,
                -- For a member that had no runs the limit must be the group's, so the roster must name no other.
                v_note.is_held OR isfinite(v_note.due_at) AND EXISTS (SELECT FROM tenantfair_limited_alarms(turn.ring_position)) AND (
                    v_note.unfinished_count > v_note.delta
                    OR NOT EXISTS (SELECT FROM tenantfair_roster WHERE group_key = v_note.group_key AND reason IS NOT NULL)
                )
            INTO v_note.ring_position, v_note.is_held
            FROM tenantfair_turn_of(v_note.scope_key) AS turn;
            CONTINUE WHEN NOT FOUND;
            IF v_note.unfinished_count = 0 THEN
                -- The member has nothing left, but a slot of its group may be free now.
                v_note.scope_key := v_note.group_key;
            ELSE
                PERFORM tenantfair_enlist(v_note.scope_key, CASE WHEN v_note.due_at > v_now THEN v_note.due_at END);
            END IF;
        END IF;

        IF v_note.due_at > v_now THEN
            -- Only future runs were added: the tenant stays off the walk until the first is due.
            INSERT INTO tenantfair_alarm (ring_position, scope_key, due_at)
            VALUES (v_note.ring_position, v_note.scope_key, v_note.due_at);
        ELSIF v_note.is_held THEN
            -- A recheck, for which no other tenant waits. It is always due, so a wrong guess loses nothing.
            INSERT INTO tenantfair_alarm (ring_position, scope_key, due_at, is_limited, recheck_since)
            VALUES (v_note.ring_position, v_note.scope_key, 'epoch', true, v_now);
        ELSE
            INSERT INTO tenantfair_nudge (ring_position, scope_key) VALUES (v_note.ring_position, v_note.scope_key);
        END IF;
    END LOOP;

    IF v_batch_notes IS NOT NULL THEN
        -- step: batches
        IF tenantfair_fold_batches(v_batch_notes) THEN
            -- Counts and nudges the runs of the new stages. Their tenants' counts are locked already.
            PERFORM tenantfair_fold();
        END IF;
    END IF;
    -- step: folded
END
$$;


-- From tenantfair/sql/batches/tenantfair_fold_batches.v1.sql
CREATE FUNCTION tenantfair_fold_batches(p_notes tenantfair_pending[])
    RETURNS boolean
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY INVOKER
    SET search_path=<schema>, pg_temp
AS $$
DECLARE
    v_sum          record;
    v_is_due       boolean;
    v_has_inserted boolean := false;
BEGIN
    FOR v_sum IN
        SELECT
            batch_id,
            scope_key,
            sum(delta)::bigint AS unfinished,
            coalesce(sum(completed)::bigint, 0) AS completed,
            coalesce(sum(failed)::bigint, 0) AS failed,
            coalesce(sum(cancelled)::bigint, 0) AS cancelled,
            -- A retry opens a batch that has ended. A new member does not.
            bool_or(delta > 0::bigint AND completed + failed + cancelled < 0::bigint) AS reopens,
            bool_or(cancels) AS cancels,
            min(adds_to) AS adds_to
        FROM pg_catalog.unnest(p_notes)
        GROUP BY batch_id, scope_key
        ORDER BY batch_id
    LOOP
        IF v_sum.adds_to IS NOT NULL THEN
            PERFORM FROM tenantfair_batch
            WHERE batch_id = v_sum.batch_id
                AND (stage = v_sum.adds_to AND (finished_at IS NULL OR v_sum.reopens) AND cancelled_at IS NULL) IS TRUE
                AND (moving_to IS NULL OR moving_from IS NOT NULL)
            FOR NO KEY UPDATE;
            IF NOT FOUND THEN
                RAISE EXCEPTION 'batch % has gone on since this transaction added members to it', v_sum.batch_id
                    USING ERRCODE = 'serialization_failure';
            END IF;
        END IF;

        UPDATE tenantfair_batch
        SET
            unfinished = unfinished + v_sum.unfinished,
            completed = completed + v_sum.completed,
            failed = failed + v_sum.failed,
            cancelled = cancelled + v_sum.cancelled,
            cancelled_at = coalesce(
                cancelled_at, CASE WHEN v_sum.cancels AND (finished_at IS NULL OR v_sum.reopens) THEN clock_timestamp() END
            ),
            finished_at = CASE WHEN unfinished + v_sum.unfinished <= 0::bigint THEN finished_at END
        -- A run of another tenant is no member. IS TRUE keeps the lookup off the tenant's index.
        WHERE batch_id = v_sum.batch_id AND (scope_key = v_sum.scope_key) IS TRUE
        -- During a move, each database has only some of the members.
        RETURNING unfinished <= 0::bigint AND moving_to IS NULL INTO v_is_due;

        IF v_is_due THEN
            v_has_inserted := tenantfair_advance_batch(v_sum.batch_id) OR v_has_inserted;
        END IF;
    END LOOP;
    RETURN v_has_inserted;
END
$$;


-- From tenantfair/sql/runs/tenantfair_follow_up.v2.sql
CREATE FUNCTION tenantfair_follow_up(p_after bigint, OUT passed bigint, OUT created integer)
    RETURNS record
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
    SET enable_bitmapscan=off
    SET enable_seqscan=off
    SET lock_timeout=1ms
    SET plan_cache_mode=force_generic_plan
    SET search_path=<schema>, pg_temp
AS $$
DECLARE
    v_next    record;
    v_scope   text;
    v_run     jsonb;
    v_columns text;
    v_count   integer;
BEGIN
    IF NOT tenantfair_caller_may('tenantfair_run'::regclass, 'SELECT, INSERT, UPDATE'::text) THEN
        RAISE EXCEPTION 'permission denied for table tenantfair_run' USING ERRCODE = 'insufficient_privilege';
    END IF;
    created := 0;
    FOR v_next IN
        SELECT absorbed.id, absorbed.scope_key, found.*
        FROM tenantfair_absorbed AS absorbed
        LEFT JOIN LATERAL (
            SELECT
                holder.id AS holder,
                tenantfair_starts_afresh(holder.wake_at, holder.state) AND holder.moving_to IS NULL AS will_be_seen,
                CASE WHEN (holder.started_at < holder.expires_at) IS NOT TRUE THEN holder.expires_at END AS expires_at
            FROM tenantfair_run AS holder
            WHERE holder.unique_key = absorbed.unique_key
                AND holder.scope_key = absorbed.scope_key
                AND holder.task_path = absorbed.task_path
                AND holder.finished_at IS NULL
            LIMIT 1
        ) AS found ON true
        WHERE absorbed.id > p_after
        ORDER BY absorbed.id
        LIMIT 200
    LOOP
        EXIT WHEN v_next.will_be_seen IS NULL AND v_next.scope_key <> v_scope;
        passed := v_next.id;
        CONTINUE WHEN v_next.will_be_seen IS FALSE AND NOT tenantfair_is_covered(v_next.id);
        BEGIN
            SELECT run INTO v_run FROM tenantfair_absorbed WHERE id = v_next.id FOR UPDATE SKIP LOCKED;
            CONTINUE WHEN NOT FOUND;
            IF v_next.will_be_seen IS NULL THEN
                -- Built from the enqueue's own columns, so that a new column needs no new version of this function.
                SELECT string_agg(quote_ident(name), ', ') INTO v_columns FROM jsonb_object_keys(v_run) AS name;
                EXECUTE 'INSERT INTO tenantfair_run (' || v_columns || ') SELECT ' || v_columns
                    || ' FROM pg_catalog.jsonb_populate_record(NULL::tenantfair_run, $1) ON CONFLICT DO NOTHING'
                USING v_run;
                GET DIAGNOSTICS v_count = ROW_COUNT;
                CONTINUE WHEN v_count = 0;
                created := created + 1;
                v_scope := v_next.scope_key;
            ELSIF v_next.will_be_seen AND v_next.expires_at < coalesce(v_run ->> 'expires_at', 'infinity')::timestamptz
                AND NOT tenantfair_is_covered(v_next.id)
            THEN
                CONTINUE WHEN NOT tenantfair_put_off_expiry(v_next.holder, (v_run ->> 'expires_at')::timestamptz);
            END IF;
            DELETE FROM tenantfair_absorbed WHERE id = v_next.id;
        EXCEPTION
            WHEN lock_not_available THEN NULL;
            -- The project's constraints or triggers refuse this run. Those behind it must still get theirs.
            WHEN integrity_constraint_violation OR data_exception OR raise_exception THEN
                RAISE WARNING 'row % of tenantfair_absorbed cannot become a run: SQLSTATE %', v_next.id, SQLSTATE;
        END;
    END LOOP;
END
$$;


-- From tenantfair/sql/runs/tenantfair_follow_up.v1.sql
CREATE FUNCTION tenantfair_forget_absorbed()
    RETURNS trigger
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
    SET enable_bitmapscan=off
    SET enable_seqscan=off
    SET plan_cache_mode=force_generic_plan
    SET search_path=<schema>, pg_temp
AS $$
DECLARE
    v_expires_at timestamptz;
BEGIN
    IF TG_RELID NOT IN ('tenantfair_run'::regclass::oid, 'tenantfair_partition'::regclass::oid) THEN
        RAISE EXCEPTION '% fires for tenantfair_run and tenantfair_partition alone', TG_NAME
            USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    IF TG_OP = 'TRUNCATE' THEN
        TRUNCATE tenantfair_absorbed;
    ELSIF TG_RELID = 'tenantfair_partition'::regclass::oid THEN
        DELETE FROM tenantfair_absorbed WHERE scope_key = OLD.scope_key;
    -- The run was claimed too late and is not called. Or it moves, and may expire on the target.
    ELSIF TG_OP = 'UPDATE' AND OLD.expires_at <= coalesce(
        OLD.started_at, NEW.started_at, CASE WHEN NEW.moving_to IS NOT NULL THEN timestamptz 'infinity' END
    ) THEN
        NULL;
    -- Deleting or cancelling a run withdraws the enqueues that it has absorbed so far.
    ELSIF TG_OP = 'DELETE' OR NEW.status = 'cancelled' OR tenantfair_starts_afresh(OLD.wake_at, OLD.state) THEN
        WITH seen AS (
            DELETE FROM tenantfair_absorbed WHERE id = ANY (ARRAY (
                SELECT id FROM tenantfair_absorbed
                WHERE scope_key = OLD.scope_key AND unique_key = OLD.unique_key AND task_path = OLD.task_path
                -- All claims of the domain wait for this one. What it leaves costs a needless run.
                LIMIT CASE WHEN NEW.claim_token IS NOT NULL THEN 1000 END
                FOR UPDATE SKIP LOCKED
            ))
            RETURNING coalesce(run ->> 'expires_at', 'infinity')::timestamptz AS expires_at
        )
        SELECT max(expires_at) INTO v_expires_at FROM seen;
        -- A first claim may be given back, and the run can then still expire.
        IF NEW.claim_token IS NOT NULL AND OLD.started_at IS NULL AND v_expires_at > NEW.expires_at THEN
            UPDATE tenantfair_run SET expires_at = nullif(v_expires_at, 'infinity') WHERE id = NEW.id;
        END IF;
    END IF;
    RETURN NULL;
END
$$;


-- From tenantfair/sql/claim/tenantfair_admission.v2.sql
CREATE FUNCTION tenantfair_group_admission(p_parent tenantfair_partition,
        p_policy tenantfair_policy,
        p_now timestamp with time zone,
        OUT room integer,
        OUT opens_at timestamp with time zone,
        OUT reason text)
    RETURNS record
    LANGUAGE plpgsql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
DECLARE
    v_free integer;
BEGIN
    IF p_parent.max_active IS NOT NULL THEN
        v_free := p_parent.max_active - cardinality(ARRAY (
            SELECT true FROM tenantfair_holders(p_parent.scope_key) AS member
            CROSS JOIN LATERAL (SELECT FROM tenantfair_admitted(member.scope_key) OFFSET 0) AS admitted
            LIMIT p_parent.max_active
        ));
    END IF;
    SELECT * INTO room, opens_at, reason
    FROM tenantfair_allowance(
        p_parent.paused, v_free, p_parent.rate_micros, coalesce(p_parent.burst, p_policy.burst, 1),
        p_parent.bucket_empty_at, p_now
    );
END
$$;


-- From tenantfair/sql/claim/tenantfair_candidates.v2.sql
CREATE FUNCTION tenantfair_group_candidates(p_parent tenantfair_partition,
        p_policy tenantfair_policy,
        p_request tenantfair_request,
        p_share integer)
    RETURNS SETOF tenantfair_candidate
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY INVOKER
AS $$
DECLARE
    c_most   CONSTANT integer := 64;
    c_is_cut CONSTANT boolean := tenantfair_wake_members(p_parent, c_most + p_share, p_policy, p_request);
    c_room   CONSTANT integer := (tenantfair_group_admission(p_parent, p_policy, p_request.now)).room;
    v_turn   bigint := -1;
    v_scope  text := '';
    v_member record;
    v_tried  text[] := '{}';
    v_spent  text[] := '{}';
    v_passed tid[] := '{}';
    v_empty  integer := 0;
    v_own    tenantfair_candidate[];
    v_all    tenantfair_candidate[];
    v_found  integer := 0;
    v_missed integer := 0;
BEGIN
    IF p_parent.paused THEN
        RETURN;
    END IF;
    WHILE v_found < p_share AND v_empty < c_most LOOP
        SELECT * INTO v_turn, v_scope
        FROM tenantfair_next_place(p_parent.scope_key, p_request.queues, c_room > 0, v_turn, v_scope);
        EXIT WHEN NOT FOUND;
        CONTINUE WHEN v_scope = ANY (v_tried);
        -- The lock and the count are two statements: the count needs a snapshot taken after the lock.
        -- step: lock_member
        SELECT member AS tenant, member.ctid AS partition INTO v_member FROM tenantfair_partition AS member
        WHERE member.scope_key = v_scope FOR NO KEY UPDATE SKIP LOCKED;
        CONTINUE WHEN NOT FOUND AND EXISTS (SELECT FROM tenantfair_partition WHERE scope_key = v_scope);
        IF ((v_member.tenant).group_key = p_parent.scope_key
            AND tenantfair_member_turn(v_member.tenant, p_request.queues) <= v_turn) IS NOT TRUE
        THEN
            -- The place is outdated. If the member has a later one, this loop comes to it.
            PERFORM tenantfair_refresh(p_parent.scope_key, ARRAY[v_scope], p_policy, p_request);
            v_empty := v_empty + 1;
            CONTINUE;
        END IF;
        v_tried := v_tried || v_scope;
        v_own := ARRAY (
            SELECT candidate FROM tenantfair_tenant_candidates(
                v_member.tenant, v_member.partition, p_policy, p_request, p_share, least(p_share, c_room)
            ) AS candidate
        );
        IF cardinality(v_own) = 0 THEN
            v_spent := v_spent || v_scope;
            v_passed := v_passed || v_member.partition;
            v_empty := v_empty + 1;
        ELSIF tenantfair_lock_one(v_own) THEN
            v_all := v_all || v_own;
            v_found := v_found + 1;
        ELSE
            -- One candidate records the miss and moves the member to the back.
            v_all := v_all || v_own[1];
            v_missed := v_missed + 1;
        END IF;
    END LOOP;
    RETURN QUERY
    SELECT id, version, partition, work_class, eligible_at, is_poison, c_room
    FROM unnest(v_all) WITH ORDINALITY
    ORDER BY row_number() OVER (PARTITION BY partition ORDER BY ordinality), ordinality
    LIMIT p_share + 8 + v_missed;
    IF v_spent <> '{}' THEN
        PERFORM tenantfair_refresh(p_parent.scope_key, v_spent, p_policy, p_request);
    END IF;
    IF v_empty = c_most OR c_is_cut THEN
        RETURN QUERY
        SELECT (ROW(NULL, NULL, partition, 'passed', NULL, NULL, NULL)::tenantfair_candidate).*
        FROM unnest(CASE v_empty WHEN c_most THEN v_passed END || NULL::tid) AS partition;
    END IF;
END
$$;


-- From tenantfair/sql/claim/tenantfair_plan_turns.v2.sql
CREATE FUNCTION tenantfair_group_running(p_parent text, p_request tenantfair_request, p_limit integer)
    RETURNS integer
    LANGUAGE plpgsql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
BEGIN
    RETURN cardinality(ARRAY (
        SELECT true FROM tenantfair_holders(p_parent) AS member
        CROSS JOIN LATERAL (SELECT FROM tenantfair_live_claims(member.scope_key, p_request) OFFSET 0) AS live
        LIMIT p_limit
    ));
END
$$;


-- From tenantfair/sql/serial/tenantfair_handovers.v1.sql
CREATE FUNCTION tenantfair_handovers()
    RETURNS TABLE(scope_key text,
        serial_key text,
        not_before timestamp with time zone,
        run_id uuid)
    LANGUAGE plpgsql STABLE PARALLEL UNSAFE SECURITY DEFINER
    SET enable_bitmapscan=off
    SET enable_seqscan=off
    SET search_path=<schema>, pg_temp
AS $$
BEGIN
    IF NOT tenantfair_caller_may('tenantfair_run'::regclass, 'SELECT'::text) THEN
        RAISE EXCEPTION 'permission denied for table tenantfair_run' USING ERRCODE = 'insufficient_privilege';
    END IF;
    RETURN QUERY
    SELECT open.scope_key, open.serial_key, open.not_before, open.run_id FROM tenantfair_handover AS open ORDER BY 1;
END
$$;


-- From tenantfair/sql/schema/tenantfair_has_batches.v1.sql
CREATE FUNCTION tenantfair_has_batches()
    RETURNS boolean
    LANGUAGE sql STABLE PARALLEL UNSAFE SECURITY DEFINER
    SET enable_seqscan=off
    SET jit=off
    SET search_path=<schema>, pg_temp
AS $$
    SELECT EXISTS (SELECT FROM tenantfair_batch) OR EXISTS (SELECT FROM tenantfair_run WHERE batch_id IS NOT NULL)
$$;


-- From tenantfair/sql/parking/tenantfair_park.v2.sql
CREATE FUNCTION tenantfair_has_moved(p_positions bigint[], p_reasons jsonb)
    RETURNS boolean
    LANGUAGE sql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
    SELECT (p_reasons - p_positions::text[] <> '{}') IS TRUE
$$;


-- From tenantfair/sql/runs/tenantfair_backlog.v1.sql
CREATE FUNCTION tenantfair_has_room(p_scope_key text, p_default integer)
    RETURNS boolean
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
    SET enable_seqscan=off
    SET search_path=<schema>, pg_temp
AS $$
BEGIN
    IF p_default IS NULL OR p_scope_key IS NULL THEN
        PERFORM FROM tenantfair_partition
        WHERE scope_key = p_scope_key AND (max_backlog IS NOT NULL OR moved_to IS NOT NULL);
        IF NOT FOUND THEN
            RETURN true;
        END IF;
    END IF;
    RETURN NOT EXISTS (
        SELECT FROM tenantfair_backlogs(ARRAY[p_scope_key], p_default)
        WHERE unfinished >= quota::bigint OR other IS NOT NULL
    );
END
$$;


-- From tenantfair/sql/serial/tenantfair_hold_ended.v1.sql
CREATE FUNCTION tenantfair_hold_ended()
    RETURNS trigger
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
    SET search_path=<schema>, pg_temp
AS $$
BEGIN
    IF TG_RELID <> 'tenantfair_partition'::regclass::oid THEN
        RAISE EXCEPTION '% fires for tenantfair_partition alone', TG_NAME USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    INSERT INTO tenantfair_pending (scope_key, delta, due_at, serial_key) VALUES (NEW.scope_key, 0, 'infinity', '');
    RETURN NULL;
END
$$;


-- From tenantfair/sql/claim/tenantfair_admission.v2.sql
CREATE FUNCTION tenantfair_holders(p_parent text)
    RETURNS TABLE(scope_key text)
    LANGUAGE sql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
    SELECT holder.scope_key
    FROM (
        SELECT DISTINCT ON (entry.scope_key) entry.scope_key FROM tenantfair_roster AS entry
        WHERE entry.group_key = p_parent AND entry.holds_slots
        ORDER BY entry.scope_key OFFSET 0
    ) AS holder
    WHERE p_parent = (SELECT part.group_key FROM tenantfair_partition AS part WHERE part.scope_key = holder.scope_key)
$$;


-- From tenantfair/sql/explain/tenantfair_explain.v2.sql
CREATE FUNCTION tenantfair_holding_limit(p_run tenantfair_run,
        p_tenant tenantfair_partition,
        p_parent tenantfair_partition,
        p_policy tenantfair_policy,
        p_now timestamp with time zone)
    RETURNS TABLE(reason text, owner text, cap integer, opens_at timestamp with time zone)
    LANGUAGE sql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
    SELECT held.reason, held.owner, held.cap, held.opens_at
    FROM (
        SELECT 1, 'paused', 'domain', NULL::integer, 'infinity'::timestamptz WHERE p_policy.paused
        UNION ALL
        SELECT 2, own.reason, 'tenant', coalesce(p_tenant.max_active, p_policy.max_active), own.opens_at
        FROM tenantfair_admission(p_tenant, p_policy, p_now) AS own
        -- A cap that is set for a parent is its group's.
        WHERE (own.reason = 'at_cap' AND p_tenant.scope_key = p_parent.scope_key AND p_tenant.max_active > 0) IS NOT TRUE
        UNION ALL
        SELECT 3, shared.reason, 'parent', p_parent.max_active, shared.opens_at
        FROM tenantfair_group_admission(p_parent, p_policy, p_now) AS shared
        WHERE p_parent.scope_key IS NOT NULL
        UNION ALL
        SELECT
            4, CASE WHEN p_policy.paused_queues ? p_run.queue_name THEN 'paused' ELSE 'at_cap' END, 'queue',
            (p_policy.queue_caps -> p_run.queue_name)::integer, 'infinity'
        WHERE tenantfair_queue_room(p_run.scope_key, p_run.queue_name, p_policy) = 0
    ) AS held (rank, reason, owner, cap, opens_at)
    -- An admitted run has its slot and needs no token.
    WHERE held.reason = 'paused' OR held.reason IS NOT NULL AND p_run.tenant_admitted_at IS NULL
    ORDER BY held.reason = 'paused' DESC, held.opens_at DESC, held.rank
    LIMIT 1
$$;


-- From tenantfair/sql/parking/tenantfair_roster.v1.sql
CREATE FUNCTION tenantfair_holds_slots(p_scope text)
    RETURNS boolean
    LANGUAGE plpgsql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
BEGIN
    RETURN coalesce(
        (SELECT true FROM tenantfair_run WHERE scope_key = p_scope AND claim_token IS NOT NULL ORDER BY claimed_at LIMIT 1),
        (SELECT true FROM tenantfair_restartable(p_scope, 'infinity', '-infinity') LIMIT 1),
        false
    );
END
$$;


-- From tenantfair/sql/batches/tenantfair_insert_stage.v2.sql
CREATE FUNCTION tenantfair_insert_stage(p_batch tenantfair_batch,
        p_stage integer,
        p_runs jsonb,
        OUT inserted integer,
        OUT refusal text)
    RETURNS record
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY INVOKER
    SET search_path=<schema>, pg_temp
AS $$
DECLARE
    c_now      CONSTANT timestamptz := clock_timestamp();
    c_due_at   CONSTANT timestamptz := tenantfair_stage_due_at(p_batch, p_runs, c_now);
    -- The project's deferred constraints, which would otherwise fail the commit.
    c_deferred CONSTANT text := (
        SELECT string_agg(connamespace::regnamespace::text || '.'::text || quote_ident(conname::text), ', '::text)
        FROM pg_constraint
        WHERE conrelid = 'tenantfair_run'::regclass::oid AND condeferred
    );
BEGIN
    -- A run whose id has been taken since the enqueue gets another. The second try is for an id that the first could
    -- not see yet.
    FOR v_try IN 1..2 LOOP
        BEGIN
            INSERT INTO tenantfair_run (
                run_id, wake_at, expires_at, enqueued_at, updated_at, tenant_id, batch_id, batch_stage,
                task_path, args, kwargs, queue_name, backend, retry_limit, priority, trace_context
            )
            SELECT
                CASE
                    WHEN v_try = 1 AND given.run_id IS NOT NULL
                        AND (SELECT true FROM tenantfair_run AS used WHERE used.run_id = given.run_id) IS NULL
                    THEN given.run_id
                    ELSE tenantfair_new_run_id()
                END,
                -- Durations are stored in seconds, so the session's time zone does not matter.
                coalesce(given.run_after, c_now + nullif(given.delay, interval '0'), c_due_at),
                coalesce(given.expires_at, c_now + given.expires_in),
                c_now, c_now, nullif(p_batch.scope_key, ''), p_batch.batch_id, p_stage,
                given.task_path, given.args::jsonb, given.kwargs::jsonb, given.queue_name, given.backend,
                given.retry_limit, given.priority, given.trace_context
            FROM jsonb_array_elements(p_runs) WITH ORDINALITY AS element (run, place)
            CROSS JOIN jsonb_to_record(element.run) AS given (
                run_id uuid, run_after timestamptz, delay interval, expires_at timestamptz, expires_in interval,
                task_path text, args text, kwargs text, queue_name text, backend text,
                retry_limit smallint, priority smallint, trace_context text
            )
            ORDER BY element.place;
            GET DIAGNOSTICS inserted = ROW_COUNT;
            IF c_deferred IS NOT NULL THEN
                EXECUTE 'SET CONSTRAINTS ' || c_deferred || ' IMMEDIATE';
                EXECUTE 'SET CONSTRAINTS ' || c_deferred || ' DEFERRED';
            END IF;
            refusal := NULL;
            EXIT;
        EXCEPTION
            -- These say nothing about the runs. The whole transaction is tried again.
            WHEN transaction_rollback OR lock_not_available OR insufficient_resources OR system_error THEN
                RAISE;
            WHEN OTHERS THEN
                inserted := 0;
                refusal := SQLSTATE;
        END;
        EXIT WHEN refusal <> '23505';
    END LOOP;

    IF refusal IS NOT NULL THEN
        RAISE WARNING 'the runs that follow in batch % cannot be inserted: SQLSTATE %', p_batch.batch_id, refusal;
    -- A full queue fails a commit that notifies, and such a transaction cannot be prepared.
    ELSIF inserted > 0 AND p_batch.notifies AND pg_notification_queue_usage() < 0.5::float8
        AND (current_query() ~* 'PREPARE\s+TRANSACTION'::text) IS NOT TRUE
    THEN
        PERFORM pg_notify('tenantfair_' || 'tenantfair_run'::regclass::oid::text, ''::text);
    END IF;
END
$$;


-- From tenantfair/sql/runs/tenantfair_follow_up.v1.sql
CREATE FUNCTION tenantfair_is_covered(p_absorbed bigint)
    RETURNS boolean
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY INVOKER
    SET search_path=<schema>, pg_temp
AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM tenantfair_absorbed AS own
        JOIN tenantfair_absorbed AS other USING (scope_key, unique_key, task_path)
        WHERE own.id = p_absorbed
            AND (coalesce(other.run ->> 'expires_at', 'infinity')::timestamptz, own.id)
                > (coalesce(own.run ->> 'expires_at', 'infinity')::timestamptz, other.id)
    );
END
$$;


-- From tenantfair/sql/parking/tenantfair_park.v2.sql
CREATE FUNCTION tenantfair_is_full(p_scope text, p_policy tenantfair_policy, p_now timestamp with time zone)
    RETURNS boolean
    LANGUAGE plpgsql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM tenantfair_partition AS part
        WHERE part.scope_key = p_scope AND 'infinity' = CASE
            WHEN part.group_key IS NULL THEN (SELECT opens_at FROM tenantfair_admission(part, p_policy, p_now))
            ELSE (tenantfair_group_admission(part, p_policy, p_now)).opens_at
        END
    );
END
$$;


-- From tenantfair/sql/parking/tenantfair_roster.v1.sql
CREATE FUNCTION tenantfair_is_unlisted(p_scope text,
        p_until timestamp with time zone,
        p_policy tenantfair_policy,
        p_now timestamp with time zone,
        p_expired_before timestamp with time zone)
    RETURNS boolean
    LANGUAGE plpgsql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
DECLARE
    c_member CONSTANT tenantfair_partition := (SELECT part FROM tenantfair_partition AS part WHERE part.scope_key = p_scope);
BEGIN
    IF c_member.group_key IS NULL THEN
        RETURN false;
    END IF;
    RETURN tenantfair_holds_slots(p_scope) AND NOT EXISTS (
        SELECT FROM tenantfair_roster WHERE group_key = c_member.group_key AND scope_key = p_scope AND holds_slots
    ) OR p_scope <> c_member.group_key AND EXISTS (
        SELECT FROM tenantfair_tenant_work(c_member, p_policy, p_now, p_expired_before) AS work
        WHERE work.ready_at <= p_until AND NOT EXISTS (
            SELECT FROM tenantfair_roster AS entry
            WHERE entry.group_key = c_member.group_key AND entry.scope_key = p_scope AND num_nulls(entry.scope_key) = 0
                AND CASE
                    -- An edit that lifts a limit enlists only the members whose rows have a reason.
                    WHEN entry.line IS NULL THEN entry.claimed_at < p_expired_before OR entry.ready_at <= greatest(
                        p_now, CASE WHEN entry.reason IS NULL THEN work.due_at ELSE work.ready_at END
                    )
                    ELSE entry.is_queued <= work.is_queued AND (entry.queue_name IN ('', work.queue_name)) IS NOT FALSE
                END
        )
    );
END
$$;


-- From tenantfair/sql/serial/tenantfair_keep_keys.v1.sql
CREATE FUNCTION tenantfair_keep_keys(p_tokens uuid[], p_are_executing boolean)
    RETURNS void
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
    SET search_path=<schema>, pg_temp
AS $$
DECLARE
    v_rows tid[];
BEGIN
    IF NOT tenantfair_caller_may('tenantfair_run'::regclass, 'UPDATE'::text) THEN
        RAISE EXCEPTION 'permission denied for table tenantfair_run' USING ERRCODE = 'insufficient_privilege';
    END IF;
    v_rows := ARRAY (SELECT ctid FROM tenantfair_handover WHERE claim_token = ANY (p_tokens) FOR UPDATE SKIP LOCKED);
    IF p_are_executing THEN
        UPDATE tenantfair_handover SET not_before = clock_timestamp() + (statement_timestamp() - tenantfair_expired_before())
        WHERE ctid = ANY (v_rows);
    ELSE
        -- A key for which a run waits has another row, which is due.
        DELETE FROM tenantfair_handover WHERE ctid = ANY (v_rows);
    END IF;
END
$$;


-- From tenantfair/sql/queues/tenantfair_kept_for_tokens.v1.sql
CREATE FUNCTION tenantfair_kept_for_tokens(p_lendable integer, p_request tenantfair_request, p_policy tenantfair_policy)
    RETURNS integer
    LANGUAGE plpgsql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
DECLARE
    v_queue text;
    v_kept  integer := 0;
BEGIN
    FOR v_queue IN
        SELECT name FROM tenantfair_sets(p_request, p_policy, p_lendable)
        WHERE room = 0 AND opens_at <= p_request.now + interval '1 minute' AND NOT p_policy.paused_queues ? name
    LOOP
        CONTINUE WHEN NOT EXISTS (SELECT FROM tenantfair_ring(0, tenantfair_lap_end(), ARRAY[v_queue]) OFFSET 1);
        v_kept := v_kept + (tenantfair_scarce_borrowers(v_queue, p_lendable - v_kept, p_request, p_policy)).has_taker::integer;
    END LOOP;
    RETURN v_kept;
END
$$;


-- From tenantfair/sql/claim/tenantfair_lane_heads.v1.sql
CREATE FUNCTION tenantfair_lane_heads(p_scope text)
    RETURNS TABLE(queue_name text,
        priority smallint,
        wake_at timestamp with time zone,
        id bigint)
    LANGUAGE sql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
    WITH RECURSIVE lane AS (
        (
            SELECT run.queue_name, run.priority, run.wake_at, run.id FROM tenantfair_run AS run
            WHERE run.scope_key = p_scope AND run.wake_at IS NOT NULL AND num_nulls(run.tenant_admitted_at) = 1
            ORDER BY run.queue_name, run.priority, run.wake_at, run.id
            LIMIT 1
        )
        UNION ALL
        SELECT next.*
        FROM lane
        CROSS JOIN LATERAL (
            SELECT run.queue_name, run.priority, run.wake_at, run.id FROM tenantfair_run AS run
            WHERE run.scope_key = p_scope AND run.wake_at IS NOT NULL AND num_nulls(run.tenant_admitted_at) = 1
                AND (run.queue_name, run.priority) > (lane.queue_name, lane.priority)
            ORDER BY run.queue_name, run.priority, run.wake_at, run.id
            LIMIT 1
        ) AS next
    )
    SELECT * FROM lane
$$;


-- From tenantfair/sql/claim/tenantfair_lanes.v2.sql
CREATE FUNCTION tenantfair_lanes(p_scope text)
    RETURNS TABLE(queue_name text, priority smallint, wake_at timestamp with time zone)
    LANGUAGE sql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
    SELECT lane.queue_name, lane.priority, lane.wake_at FROM tenantfair_lane_heads(p_scope) AS lane
$$;


-- From tenantfair/sql/claim/tenantfair_plan_turns.v2.sql
CREATE FUNCTION tenantfair_lap_end()
    RETURNS bigint
    LANGUAGE plpgsql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
BEGIN
    RETURN coalesce((SELECT ring_position FROM tenantfair_schedule ORDER BY ring_position DESC LIMIT 1), 0) + 32;
END
$$;


-- From tenantfair/sql/runs/tenantfair_follow_up.v1.sql
CREATE FUNCTION tenantfair_last_absorbed()
    RETURNS bigint
    LANGUAGE sql STABLE PARALLEL UNSAFE SECURITY DEFINER
    SET search_path=<schema>, pg_temp
AS $$
    SELECT max(id) FROM tenantfair_absorbed
$$;


-- From tenantfair/sql/claim/tenantfair_claim.v2.sql
CREATE FUNCTION tenantfair_lease_extras(p_run_id uuid, OUT priority smallint, OUT trace_context text)
    RETURNS record
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE STRICT SECURITY INVOKER
    SET enable_seqscan=off
AS $$
BEGIN
    SELECT run.priority, run.trace_context INTO priority, trace_context
    FROM tenantfair_run AS run
    WHERE run.run_id = p_run_id;
END
$$;


-- From tenantfair/sql/claim/tenantfair_lease_runs.v2.sql
CREATE FUNCTION tenantfair_lease_runs(p_plan tenantfair_plan,
        p_picked tenantfair_picked,
        p_policy tenantfair_policy,
        p_now timestamp with time zone,
        p_queues text[],
        p_call tenantfair_claim_row)
    RETURNS SETOF tenantfair_claim_row
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY INVOKER
AS $$
DECLARE
    c_worker CONSTANT text := current_setting('application_name');
    -- The tokens of a call differ in their last four digits: random bytes cost as much as writing the row.
    c_tokens CONSTANT text := left(p_call.call_token::text, -4);
    -- Loans do not move the cursor.
    c_turns  CONSTANT tenantfair_visit[] := CASE WHEN NOT p_plan.is_loan THEN p_plan.visits END;
    v_members text[];
BEGIN
    RETURN QUERY
    UPDATE tenantfair_run AS run
    SET
        -- No change: named here, the generated scope_key is compiled once and not for each row.
        tenant_id = run.tenant_id,
        wake_at = NULL,
        claim_token = CASE
            WHEN NOT pick.is_poison THEN (c_tokens || (1000 + p_call.outcome_count + pick.ordinality)::text)::uuid
        END,
        claimed_at = CASE WHEN NOT pick.is_poison THEN p_now END,
        claimed_by = CASE WHEN NOT pick.is_poison THEN c_worker END,
        tenant_admitted_at = CASE WHEN NOT pick.is_poison THEN coalesce(run.tenant_admitted_at, p_now) END,
        claim_attempts = run.claim_attempts + (NOT pick.is_poison)::integer,
        poisoned_at = CASE WHEN pick.is_poison THEN p_now END,
        poison_reason = CASE WHEN pick.is_poison THEN 'max_claim_attempts_exceeded' END,
        started_at = CASE WHEN pick.is_poison THEN run.started_at ELSE coalesce(run.started_at, p_now) END,
        last_attempted_at = CASE WHEN pick.is_poison THEN run.last_attempted_at ELSE p_now END,
        worker_ids = CASE
            WHEN pick.is_poison THEN run.worker_ids
            -- The last 32. A value that raw SQL made something other than a list must not fail the call.
            WHEN jsonb_typeof(run.worker_ids) = 'array' THEN run.worker_ids - (-32) || to_jsonb(c_worker)
            ELSE jsonb_build_array(c_worker)
        END
    FROM unnest(p_picked.picks) WITH ORDINALITY AS pick
    WHERE run.ctid = pick.version
    RETURNING
        'outcome', NULL::text,
        run.run_id, run.tenant_id, run.task_path, run.args, run.kwargs, run.state, run.pending_signals,
        run.checkpoint_seq, run.failures, run.retry_limit::integer, run.claim_abandons, run.queue_name, run.backend,
        run.enqueued_at, run.started_at, run.errors, run.worker_ids,
        run.claim_token, run.claimed_at, run.claim_attempts, run.poisoned_at, run.poison_reason,
        CASE pick.work_class WHEN 'queued_late' THEN 'queued_ready' ELSE pick.work_class END, pick.eligible_at,
        p_call.call_token, p_call.transaction_id, p_call.demand, p_call.inspections + pick.visit, pick.ordinal,
        NULL::bigint, coalesce((c_turns[pick.visit - 1]).ring_position, p_call.cursor_after),
        NULL::bigint, coalesce((c_turns[pick.visit]).ring_position, p_call.cursor_after),
        (p_plan.visits[pick.visit]).ring_position, run.scope_key,
        CASE pick.work_class
            WHEN 'admitted_ready' THEN 'admitted_reacquisition'
            WHEN 'expired' THEN 'expired_recovery'
            ELSE 'queued_promotion'
        END,
        NULL::integer, 1::bigint, NULL::integer, NULL::jsonb;

    IF p_picked.served IS NOT NULL THEN
        -- Read before the rows are updated and get other tids.
        v_members := ARRAY (
            SELECT (SELECT part.scope_key FROM tenantfair_partition AS part WHERE part.ctid = served.partition)
            FROM unnest(p_picked.served) AS served (partition)
        );
    END IF;
    UPDATE tenantfair_partition AS part
    SET
        admission_epoch = part.admission_epoch + 1,
        updated_at = p_now,
        bucket_empty_at = CASE
            WHEN coalesce(part.rate_micros, p_policy.rate_micros) IS NULL THEN part.bucket_empty_at
            ELSE tenantfair_spend(part, p_policy, p_now, tenantfair_admissions(p_picked.picks, part.ctid))
        END
    WHERE part.ctid = ANY (ARRAY (SELECT pick.partition FROM unnest(p_picked.picks) AS pick));
    IF p_picked.served IS NOT NULL THEN
        PERFORM tenantfair_rotate(v_members, p_queues);
        PERFORM tenantfair_charge_groups(p_picked.picks, p_picked.served, v_members, p_policy, p_now);
    END IF;
    IF p_plan.is_loan THEN
        -- The microseconds keep the order of the loans. With equal times the first position would win every tie.
        FOR i IN 1..cardinality(p_plan.visits) LOOP
            UPDATE tenantfair_partition SET lent_at = p_now + (i - 1) * interval '1 microsecond'
            WHERE scope_key = (p_plan.visits[i]).scope_key
                AND EXISTS (SELECT FROM unnest(p_picked.picks) AS pick WHERE pick.visit = i);
        END LOOP;
    END IF;
END
$$;


-- From tenantfair/sql/parking/tenantfair_park.v2.sql
CREATE FUNCTION tenantfair_limited_alarms(p_position bigint)
    RETURNS TABLE(is_limited boolean)
    LANGUAGE sql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
    SELECT * FROM (SELECT alarm.is_limited FROM tenantfair_alarm AS alarm WHERE alarm.ring_position = p_position LIMIT 32) AS alarm
    WHERE alarm.is_limited
$$;


-- From tenantfair/sql/claim/tenantfair_rotation.v2.sql
CREATE FUNCTION tenantfair_line_serves(p_place tenantfair_roster, p_queues text[])
    RETURNS boolean
    LANGUAGE sql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
    SELECT (coalesce(to_jsonb(p_queues)::text, 'all') = ANY (p_place.queue_sets)) <> p_place.is_for_rest
$$;


-- From tenantfair/sql/claim/tenantfair_rotation.v2.sql
CREATE FUNCTION tenantfair_lines(p_parent text)
    RETURNS SETOF tenantfair_roster
    LANGUAGE sql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
    WITH RECURSIVE head AS (
        (
            SELECT * FROM tenantfair_roster WHERE group_key = p_parent AND line IS NOT NULL
            ORDER BY line, is_queued, queue_name, turn LIMIT 1
        )
        UNION ALL
        SELECT next.*
        FROM head
        CROSS JOIN LATERAL (
            SELECT * FROM tenantfair_roster
            WHERE group_key = p_parent AND line IS NOT NULL
                AND (line, is_queued, queue_name) > (head.line, head.is_queued, head.queue_name)
            ORDER BY line, is_queued, queue_name, turn LIMIT 1
        ) AS next
    )
    SELECT * FROM head
$$;


-- From tenantfair/sql/parking/tenantfair_roster.v1.sql
CREATE FUNCTION tenantfair_listed(p_parent text, p_limit integer)
    RETURNS text[]
    LANGUAGE plpgsql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
BEGIN
    RETURN ARRAY (
        WITH RECURSIVE listed AS (
            (
                SELECT scope_key FROM tenantfair_roster WHERE group_key = p_parent AND num_nulls(scope_key) = 0
                ORDER BY scope_key LIMIT 1
            )
            UNION ALL
            SELECT next.scope_key
            FROM listed
            CROSS JOIN LATERAL (
                SELECT scope_key FROM tenantfair_roster
                WHERE group_key = p_parent AND scope_key > listed.scope_key AND num_nulls(scope_key) = 0
                ORDER BY scope_key LIMIT 1
            ) AS next
        )
        SELECT scope_key FROM listed LIMIT p_limit
    );
END
$$;


-- From tenantfair/sql/claim/tenantfair_live_claims.v3.sql
CREATE FUNCTION tenantfair_live_claims(p_scope text, p_request tenantfair_request)
    RETURNS TABLE(queue_name text)
    LANGUAGE sql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
    SELECT run.queue_name FROM tenantfair_run AS run
    WHERE run.scope_key = p_scope AND run.claim_token IS NOT NULL AND run.claimed_at >= p_request.expired_before
        AND (p_request.queues IS NULL OR p_request.queues && ARRAY[run.queue_name::text, E'\t' || run.queue_name, ''])
    ORDER BY run.claimed_at DESC
$$;


-- From tenantfair/sql/claim/tenantfair_walk.v2.sql
CREATE FUNCTION tenantfair_load_cursor(p_policy tenantfair_policy, p_queues text[])
    RETURNS tenantfair_cursor
    LANGUAGE plpgsql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
BEGIN
    IF p_queues IS NULL THEN
        RETURN ROW(
            p_queues, p_policy.scan_ring_position, p_policy.scan_laps,
            coalesce(p_policy.scan_lap_end, tenantfair_lap_end()), p_policy.scan_turn_used
        )::tenantfair_cursor;
    END IF;
    RETURN (
        SELECT ROW(
            p_queues, coalesce(stored.ring_position, 0), coalesce(stored.laps, 0),
            coalesce(stored.lap_end, tenantfair_lap_end()), coalesce(stored.turn_used, 0)
        )::tenantfair_cursor
        FROM (SELECT) AS always
        LEFT JOIN tenantfair_cursor AS stored ON stored.queues = p_queues
    );
END
$$;


-- From tenantfair/sql/claim/tenantfair_candidates.v2.sql
CREATE FUNCTION tenantfair_lock_one(p_candidates tenantfair_candidate[])
    RETURNS boolean
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY INVOKER
AS $$
DECLARE
    v_run        tenantfair_candidate;
    v_is_blocked boolean := false;
BEGIN
    FOREACH v_run IN ARRAY p_candidates LOOP
        CONTINUE WHEN v_is_blocked AND v_run.work_class = 'queued_ready';
        IF v_run.version = (SELECT ctid FROM tenantfair_run WHERE id = v_run.id FOR NO KEY UPDATE SKIP LOCKED) THEN
            RETURN true;
        END IF;
        v_is_blocked := v_is_blocked OR v_run.work_class = 'queued_ready';
    END LOOP;
    RETURN false;
END
$$;


-- From tenantfair/sql/claim/tenantfair_lock_policy.v1.sql
CREATE FUNCTION tenantfair_lock_policy(OUT policy tenantfair_policy, OUT version tid, OUT phase text, OUT refusal text)
    RETURNS record
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY INVOKER
AS $$
DECLARE
    c_lock CONSTANT bigint := 8386095534873608192 | 'tenantfair_policy'::regclass::oid::bigint;
    v_found   record;
    v_timeout text;
    v_began   timestamptz;
BEGIN
    IF current_setting('transaction_read_only')::boolean THEN
        SELECT 'transaction_mode', 'read_only_transaction' INTO phase, refusal;
        RETURN;
    ELSIF current_setting('transaction_isolation') <> 'read committed' THEN
        SELECT 'transaction_mode', 'unsupported_isolation' INTO phase, refusal;
        RETURN;
    ELSIF pg_current_xact_id_if_assigned() IS NOT NULL THEN
        -- The caller's own enqueues and finishes must be on the ring first.
        PERFORM tenantfair_fold();
    END IF;

    -- An advisory lock is granted in FIFO order; the lock on a row that is updated all the time is not.
    IF NOT pg_try_advisory_xact_lock(c_lock) THEN
        v_began := clock_timestamp();
        BEGIN
            -- step: wait_for_claims
            PERFORM pg_advisory_xact_lock(c_lock);
        EXCEPTION WHEN lock_not_available THEN
            SELECT 'policy_cursor', 'lock_contention' INTO phase, refusal;
            RETURN;
        END;
    END IF;

    -- step: lock_policy
    -- The index is read backwards: behind an old snapshot, dead versions pile up before the newest.
    SELECT stored AS policy, stored.ctid AS version INTO v_found FROM tenantfair_policy AS stored
    WHERE stored.id >= 1 ORDER BY stored.id DESC LIMIT 1 FOR NO KEY UPDATE SKIP LOCKED;
    IF NOT FOUND THEN
        v_timeout := current_setting('lock_timeout');
        BEGIN
            PERFORM set_config('lock_timeout', greatest(1, extract(
                milliseconds FROM v_timeout::interval - coalesce(clock_timestamp() - v_began, '0')
            )::integer) || 'ms', true);
            -- step: wait_for_policy
            SELECT stored AS policy, stored.ctid AS version INTO v_found FROM tenantfair_policy AS stored
            WHERE stored.id >= 1 ORDER BY stored.id DESC LIMIT 1 FOR NO KEY UPDATE;
            PERFORM set_config('lock_timeout', v_timeout, true);
        EXCEPTION WHEN lock_not_available THEN
            SELECT 'policy_cursor', 'lock_contention' INTO phase, refusal;
            RETURN;
        END;
    END IF;

    policy := v_found.policy;
    version := v_found.version;
    IF (policy.admission_mode = 'tenant_fair' AND policy.max_active IS NOT NULL) IS NOT TRUE THEN
        phase := 'policy_readiness';
        refusal := CASE
            WHEN version IS NULL OR policy.admission_mode = 'tenant_fair' THEN 'malformed_policy'
            WHEN policy.initialized_at IS NULL THEN 'not_initialized'
            ELSE 'inactive_engine'
        END;
    END IF;
END
$$;


-- From tenantfair/sql/explain/tenantfair_explain.v2.sql
CREATE FUNCTION tenantfair_longest_waiting(p_scope text, p_now timestamp with time zone)
    RETURNS uuid
    LANGUAGE plpgsql STABLE PARALLEL UNSAFE SECURITY INVOKER
    SET enable_bitmapscan=off
    SET enable_seqscan=off
    SET jit=off
    SET plan_cache_mode=force_generic_plan
    SET search_path=<schema>, pg_temp
AS $$
DECLARE
    c_lease CONSTANT interval := (SELECT make_interval(secs => lease_seconds) FROM tenantfair_policy WHERE id = 1);
BEGIN
    RETURN (
        SELECT head.run_id
        FROM (
            (
                SELECT run_id, CASE WHEN wake_at <= p_now THEN 1 ELSE 3 END, wake_at FROM tenantfair_run
                WHERE scope_key = p_scope AND wake_at IS NOT NULL AND tenant_admitted_at IS NULL
                ORDER BY wake_at, id LIMIT 1
            )
            UNION ALL
            (
                SELECT run_id, CASE WHEN wake_at <= p_now THEN 1 ELSE 3 END, wake_at FROM tenantfair_run
                WHERE scope_key = p_scope AND wake_at IS NOT NULL AND tenant_admitted_at IS NOT NULL
                ORDER BY wake_at, id LIMIT 1
            )
            UNION ALL
            (
                SELECT run_id, CASE WHEN claimed_at + c_lease < p_now THEN 1 ELSE 2 END, claimed_at + c_lease
                FROM tenantfair_run
                WHERE scope_key = p_scope AND claim_token IS NOT NULL
                ORDER BY claimed_at, id LIMIT 1
            )
            UNION ALL
            (
                SELECT run_id, 4, NULL FROM tenantfair_run
                WHERE scope_key BETWEEN p_scope AND p_scope AND status = 'waiting'
                ORDER BY scope_key, id LIMIT 1
            )
            UNION ALL
            (
                SELECT run_id, 5, NULL FROM tenantfair_run
                WHERE scope_key BETWEEN p_scope AND p_scope AND poisoned_at IS NOT NULL
                ORDER BY scope_key, id LIMIT 1
            )
        ) AS head (run_id, rank, due_at)
        ORDER BY head.rank, head.due_at
        LIMIT 1
    );
END
$$;


-- From tenantfair/sql/moving/tenantfair_placement.v1.sql
CREATE FUNCTION tenantfair_mark_elsewhere(p_scope_keys text[], p_aliases text[])
    RETURNS void
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
    SET search_path=<schema>, pg_temp
AS $$
BEGIN
    IF NOT tenantfair_caller_may('tenantfair_run'::regclass, 'INSERT'::text) THEN
        RAISE EXCEPTION 'permission denied for table tenantfair_run' USING ERRCODE = 'insufficient_privilege';
    END IF;
    INSERT INTO tenantfair_partition (scope_key, moved_to, paused, own_pause)
    SELECT marked.scope_key, marked.alias, true, false
    FROM unnest(p_scope_keys, p_aliases) AS marked (scope_key, alias)
    WHERE marked.alias IS NOT NULL
    -- The order in which a commit creates partitions.
    ORDER BY marked.scope_key COLLATE "C"
    ON CONFLICT DO NOTHING;
END
$$;


-- From tenantfair/sql/eras/tenantfair_may_change_eras.v1.sql
CREATE FUNCTION tenantfair_may_change_eras()
    RETURNS boolean
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY INVOKER
    SET search_path=<schema>, pg_temp
AS $$
DECLARE
    c_caller CONSTANT name := coalesce(nullif(current_setting('role'), 'none')::name, session_user);
BEGIN
    RETURN current_setting('transaction_isolation') = 'read committed'
        AND has_table_privilege(c_caller, 'tenantfair_nudge'::regclass::oid, 'DELETE'::text)
        AND pg_try_advisory_xact_lock('tenantfair_era'::regclass::oid::integer, -1);
END
$$;


-- From tenantfair/sql/claim/tenantfair_rotation.v2.sql
CREATE FUNCTION tenantfair_member_turn(p_member tenantfair_partition, p_queues text[])
    RETURNS bigint
    LANGUAGE sql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
    SELECT CASE
        WHEN p_queues IS NULL THEN p_member.member_turn
        ELSE coalesce((p_member.queue_turns -> to_jsonb(p_queues)::text)::bigint, p_member.joined_turn)
    END
$$;


-- From tenantfair/sql/queues/tenantfair_name_nudges.v1.sql
CREATE FUNCTION tenantfair_name_nudges(p_request tenantfair_request, p_policy tenantfair_policy)
    RETURNS boolean
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY INVOKER
AS $$
DECLARE
    c_positions CONSTANT bigint[] := ARRAY (SELECT ring_position FROM tenantfair_ring(0, tenantfair_lap_end(), '{}') LIMIT 64);
BEGIN
    IF c_positions <> '{}' THEN
        PERFORM tenantfair_park(c_positions, p_policy, p_request.now, p_request.expired_before);
    END IF;
    RETURN c_positions <> '{}';
END
$$;


-- From tenantfair/sql/parking/tenantfair_park.v2.sql
CREATE FUNCTION tenantfair_needless(p_position bigint, p_scope text)
    RETURNS TABLE(is_needless boolean)
    LANGUAGE sql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
    SELECT (
        (SELECT ring.scope_key = p_scope AND NOT ring.in_ring FROM tenantfair_schedule AS ring WHERE ring.ring_position = p_position)
        AND (SELECT part.group_key IS NULL FROM tenantfair_partition AS part WHERE part.scope_key = p_scope)
    ) IS TRUE
$$;


-- From tenantfair/sql/schema/tenantfair_new_run_id.v2.sql
CREATE FUNCTION tenantfair_new_run_id()
    RETURNS uuid
    LANGUAGE plpgsql VOLATILE PARALLEL SAFE SECURITY INVOKER
    SET search_path=<schema>, pg_temp
AS $$
DECLARE
    v_milliseconds CONSTANT bigint := floor(extract(epoch FROM clock_timestamp()) * 1000::numeric);
    v_bytes        CONSTANT bytea := overlay(
        uuid_send(gen_random_uuid()) PLACING substring(int8send(v_milliseconds) FROM 3) FROM 1 FOR 6
    );
BEGIN
    RETURN encode(set_bit(set_bit(v_bytes, 52::bigint, 1), 53::bigint, 1), 'hex'::text)::uuid;
END
$$;


-- From tenantfair/sql/parking/tenantfair_next_alarm.v1.sql
CREATE FUNCTION tenantfair_next_alarm(p_now timestamp with time zone)
    RETURNS timestamp with time zone
    LANGUAGE plpgsql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
BEGIN
    RETURN (
        SELECT min((SELECT due_at FROM tenantfair_alarm WHERE era = open.era AND due_at > p_now ORDER BY due_at LIMIT 1))
        FROM unnest(tenantfair_eras()) AS open (era)
    );
END
$$;


-- From tenantfair/sql/parking/tenantfair_next_claim_at.v4.sql
CREATE FUNCTION tenantfair_next_claim_at(p_now timestamp with time zone, p_queues text[])
    RETURNS timestamp with time zone
    LANGUAGE plpgsql STABLE PARALLEL UNSAFE SECURITY INVOKER
    SET enable_bitmapscan=off
    SET enable_hashjoin=off
    SET enable_memoize=off
    SET enable_mergejoin=off
    SET enable_seqscan=off
    SET jit=off
    SET plan_cache_mode=force_generic_plan
    SET search_path=<schema>, pg_temp
AS $$
DECLARE
    c_most   CONSTANT integer := 32;
    c_policy CONSTANT tenantfair_policy :=
        (SELECT policy FROM tenantfair_policy AS policy WHERE policy.id >= 1 ORDER BY policy.id DESC LIMIT 1);
    c_cutoff CONSTANT timestamptz :=
        tenantfair_cutoff(c_policy.lease_recovery, p_now - make_interval(secs => c_policy.lease_seconds));
    c_eras   CONSTANT bigint[] := tenantfair_eras();
    v_named text[];
    v_scope text;
    v_next  timestamptz;
    -- The queues that are at their limits, and those whose nudges count (null: all).
    v_full  jsonb := '[]';
    v_open  text[] := p_queues;
BEGIN
    IF c_policy.id IS NULL THEN
        -- The claim reports what is wrong.
        RETURN p_now;
    ELSIF c_policy.paused THEN
        RETURN NULL;
    ELSIF c_policy.admission_mode = 'legacy' THEN
        RETURN least(
            (SELECT wake_at FROM tenantfair_run WHERE status = 'running' AND wake_at IS NOT NULL ORDER BY wake_at LIMIT 1),
            (
                SELECT p_now FROM tenantfair_run WHERE claim_token IS NOT NULL AND claimed_at < c_cutoff
                ORDER BY scope_key, claimed_at LIMIT 1
            )
        );
    END IF;

    IF c_policy.queue_limits <> '{}' THEN
        SELECT coalesce(jsonb_agg(name), '[]'), min(own.opens_at) INTO v_full, v_next
        FROM jsonb_object_keys(c_policy.queue_limits) AS name
        CROSS JOIN tenantfair_queue_allowance(name, c_policy, p_now, c_cutoff) AS own
        WHERE (name = ANY (p_queues)) IS NOT FALSE AND own.room = 0;
        v_open := coalesce(tenantfair_queue_set(NULL, p_queues, v_full), tenantfair_nudged_queues(v_full));
        IF v_open = '{}' AND p_queues IS NOT NULL THEN
            RETURN nullif(v_next, 'infinity');
        END IF;
    END IF;

    v_named := ARRAY (
        (SELECT scope_key FROM tenantfair_nudge WHERE v_open IS NULL AND era = ANY (c_eras) AND num_nulls(era) = 0 LIMIT c_most)
        UNION ALL
        (
            SELECT scope_key FROM unnest(c_eras) AS open (era) CROSS JOIN unnest(v_open || ''::text) AS queue (name)
            CROSS JOIN LATERAL (SELECT scope_key FROM tenantfair_nudge WHERE era = open.era AND queue_name = queue.name OFFSET 0) AS nudge
            WHERE v_open IS NOT NULL LIMIT c_most
        )
        UNION ALL
        SELECT scope_key FROM tenantfair_due_alarms(p_now, c_cutoff, c_most)
    );
    IF cardinality(v_named) >= c_most THEN
        RETURN p_now;
    END IF;
    FOREACH v_scope IN ARRAY v_named LOOP
        SELECT least(v_next, min(work.ready_at)) INTO v_next
        FROM tenantfair_partition AS part
        CROSS JOIN tenantfair_work(coalesce(part.group_key, part.scope_key), c_policy, p_now, c_cutoff) AS work
        WHERE part.scope_key = v_scope AND (work.queue_name = ANY (p_queues) AND NOT v_full ? work.queue_name) IS NOT FALSE;
        IF v_next <= p_now THEN
            RETURN v_next;
        END IF;
    END LOOP;
    RETURN nullif(least(v_next, tenantfair_next_alarm(p_now)), 'infinity');
END
$$;


-- From tenantfair/sql/claim/tenantfair_next_in_queues.v3.sql
CREATE FUNCTION tenantfair_next_in_queues(p_after bigint, p_queues text[])
    RETURNS bigint
    LANGUAGE plpgsql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
BEGIN
    RETURN tenantfair_next_nudged(p_after, 9223372036854775807, coalesce(p_queues, '{}'), tenantfair_eras());
END
$$;


-- From tenantfair/sql/claim/tenantfair_next_nudged.v1.sql
CREATE FUNCTION tenantfair_next_nudged(p_after bigint, p_until bigint, p_queues text[], p_eras bigint[])
    RETURNS bigint
    LANGUAGE plpgsql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
DECLARE
    v_era   bigint;
    v_queue text;
    v_found bigint;
    v_next  bigint;
BEGIN
    FOREACH v_era IN ARRAY p_eras LOOP
        FOREACH v_queue IN ARRAY ''::text || p_queues LOOP
            IF p_queues IS NULL THEN
                SELECT ring_position INTO v_found FROM tenantfair_nudge
                WHERE era = v_era AND num_nulls(era) = 0 AND ring_position > p_after AND ring_position <= p_until
                ORDER BY ring_position LIMIT 1;
            ELSE
                SELECT ring_position INTO v_found FROM tenantfair_nudge
                WHERE era = v_era AND queue_name = v_queue AND ring_position > p_after AND ring_position <= p_until
                ORDER BY ring_position LIMIT 1;
            END IF;
            IF v_found = p_after + 1 THEN
                RETURN v_found;
            ELSIF FOUND THEN
                v_next := v_found;
                p_until := v_found - 1;
            END IF;
        END LOOP;
    END LOOP;
    RETURN v_next;
END
$$;


-- From tenantfair/sql/pausing/tenantfair_pause_end.v1.sql
CREATE FUNCTION tenantfair_next_pause_end()
    RETURNS timestamp with time zone
    LANGUAGE plpgsql STABLE PARALLEL UNSAFE SECURITY INVOKER
    SET enable_seqscan=off
    SET search_path=<schema>, pg_temp
AS $$
BEGIN
    -- Workers ask this together with other things, and one of the FIFO engine can do without this right.
    IF NOT has_column_privilege('tenantfair_partition', 'paused_until', 'SELECT') THEN
        RETURN NULL;
    END IF;
    RETURN (
        SELECT paused_until FROM tenantfair_partition
        WHERE paused_until IS NOT NULL AND moving_from IS NULL
        ORDER BY paused_until LIMIT 1
    );
END
$$;


-- From tenantfair/sql/claim/tenantfair_next_place.v2.sql
CREATE FUNCTION tenantfair_next_place(p_parent text, p_queues text[], p_has_room boolean, p_turn bigint, p_scope text)
    RETURNS TABLE(turn bigint, scope_key text)
    LANGUAGE sql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
    SELECT place.*
    FROM tenantfair_lines(p_parent) AS head
    CROSS JOIN LATERAL (
        SELECT place.turn, place.scope_key FROM tenantfair_roster AS place
        WHERE place.group_key = p_parent AND place.line = head.line AND place.is_queued = head.is_queued
            AND place.queue_name = head.queue_name AND (place.turn, place.scope_key) > (p_turn, p_scope)
        ORDER BY place.turn, place.scope_key LIMIT 1
    ) AS place
    WHERE tenantfair_line_serves(head, p_queues) AND (p_has_room OR NOT head.is_queued)
        AND coalesce(head.queue_name = '' OR head.queue_name = ANY (p_queues), NOT tenantfair_queue_limits() ? head.queue_name)
    ORDER BY place.turn, place.scope_key
    LIMIT 1
$$;


-- From tenantfair/sql/queues/tenantfair_next_queue_resume.v1.sql
CREATE FUNCTION tenantfair_next_queue_resume()
    RETURNS timestamp with time zone
    LANGUAGE sql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
    SELECT min(pause.value::timestamptz) FROM tenantfair_policy, jsonb_each_text(queue_pause_ends) AS pause WHERE id = 1
$$;


-- From tenantfair/sql/claim/tenantfair_rotation.v2.sql
CREATE FUNCTION tenantfair_next_turn(p_parent text)
    RETURNS bigint
    LANGUAGE plpgsql STABLE PARALLEL UNSAFE SECURITY INVOKER
    SET enable_seqscan=off
    SET enable_sort=off
    SET jit=off
AS $$
BEGIN
    RETURN 1 + greatest(
        (SELECT member_turn FROM tenantfair_partition WHERE group_key = p_parent ORDER BY member_turn DESC LIMIT 1),
        (
            -- The greatest of a member's turns, spelled as in the index tenantfair_partition_turns.
            SELECT jsonb_path_query_first(queue_turns, '$.* ? (!(@ < $.*))') AS turn FROM tenantfair_partition
            WHERE group_key = p_parent AND queue_turns IS NOT NULL AND queue_turns <> '{}'
            ORDER BY turn DESC LIMIT 1
        )::bigint
    );
END
$$;


-- From tenantfair/sql/queues/tenantfair_nudged_queues.v2.sql
CREATE FUNCTION tenantfair_nudged_queues(p_except jsonb)
    RETURNS text[]
    LANGUAGE plpgsql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
DECLARE
    c_eras   CONSTANT bigint[] := tenantfair_eras();
    v_queue  text := '';
    v_queues text[] := '{}';
BEGIN
    LOOP
        v_queue := (
            SELECT min((
                SELECT queue_name FROM tenantfair_nudge WHERE era = open.era AND queue_name > v_queue ORDER BY queue_name LIMIT 1
            ))
            FROM unnest(c_eras) AS open (era)
        );
        EXIT WHEN v_queue IS NULL;
        CONTINUE WHEN p_except ? v_queue;
        v_queues := v_queues || v_queue;
    END LOOP;
    RETURN v_queues;
END
$$;


-- From tenantfair/sql/parking/tenantfair_outlook.v3.sql
CREATE FUNCTION tenantfair_outlook(p_scope text, p_now timestamp with time zone, p_own_work boolean DEFAULT false)
    RETURNS TABLE(is_queued boolean,
        queue_name text,
        due_at timestamp with time zone,
        ready_at timestamp with time zone,
        reason text)
    LANGUAGE plpgsql STABLE PARALLEL UNSAFE SECURITY INVOKER
    SET enable_bitmapscan=off
    SET enable_hashjoin=off
    SET enable_memoize=off
    SET enable_mergejoin=off
    SET enable_seqscan=off
    SET jit=off
    SET plan_cache_mode=force_generic_plan
    SET search_path=<schema>, pg_temp
AS $$
DECLARE
    c_policy CONSTANT tenantfair_policy := (SELECT policy FROM tenantfair_policy AS policy WHERE policy.id = 1);
    c_cutoff CONSTANT timestamptz :=
        tenantfair_cutoff(c_policy.lease_recovery, p_now - make_interval(secs => c_policy.lease_seconds));
    c_parent CONSTANT tenantfair_partition := (
        SELECT parent FROM tenantfair_partition AS parent
        WHERE parent.scope_key = (
            SELECT group_key FROM tenantfair_partition WHERE scope_key = p_scope AND (p_own_work OR group_key <> p_scope)
        )
    );
BEGIN
    RETURN QUERY
    SELECT
        work.is_queued, work.queue_name, work.due_at,
        CASE WHEN c_policy.paused THEN 'infinity' ELSE greatest(work.ready_at, shared.opens_at) END,
        CASE WHEN c_policy.paused THEN 'paused' ELSE coalesce(work.reason, shared.reason) END
    FROM (
        SELECT * FROM tenantfair_work(p_scope, c_policy, p_now, c_cutoff) WHERE c_parent.scope_key IS NULL
        UNION ALL
        SELECT * FROM tenantfair_work_in_group(c_parent, ARRAY[p_scope], c_policy, p_now, c_cutoff)
        WHERE c_parent.scope_key IS NOT NULL
    ) AS work
    LEFT JOIN LATERAL (
        SELECT * FROM tenantfair_queue_outlook(work.queue_name, p_now) WHERE c_policy.queue_limits ? work.queue_name OFFSET 0
    ) AS shared ON true
    WHERE work.claimed_at IS NULL;
END
$$;


-- From tenantfair/sql/batches/tenantfair_batch_notes.v1.sql
CREATE FUNCTION tenantfair_own_batch_cancels()
    RETURNS SETOF uuid
    LANGUAGE sql STABLE PARALLEL UNSAFE SECURITY DEFINER
    SET enable_bitmapscan=off
    SET enable_seqscan=off
    SET search_path=<schema>, pg_temp
AS $$
    SELECT batch_id FROM tenantfair_pending WHERE xid = pg_current_xact_id_if_assigned() AND cancels
$$;


-- From tenantfair/sql/batches/tenantfair_batch_notes.v1.sql
CREATE FUNCTION tenantfair_own_batch_notes(p_batch_id uuid,
        OUT unfinished bigint,
        OUT completed bigint,
        OUT failed bigint,
        OUT cancelled bigint,
        OUT cancels boolean)
    RETURNS record
    LANGUAGE plpgsql STABLE PARALLEL UNSAFE SECURITY DEFINER
    SET enable_bitmapscan=off
    SET enable_seqscan=off
    SET plan_cache_mode=force_generic_plan
    SET search_path=<schema>, pg_temp
AS $$
BEGIN
    -- A standby cannot read the unlogged table.
    IF pg_current_xact_id_if_assigned() IS NOT NULL THEN
        SELECT sum(note.delta), sum(note.completed), sum(note.failed), sum(note.cancelled), bool_or(note.cancels)
        INTO unfinished, completed, failed, cancelled, cancels
        FROM tenantfair_pending AS note
        WHERE note.xid = pg_current_xact_id_if_assigned() AND note.batch_id = p_batch_id;
    END IF;
END
$$;


-- From tenantfair/sql/runs/tenantfair_backlog.v1.sql
CREATE FUNCTION tenantfair_own_delta(p_scope_key text)
    RETURNS bigint
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY INVOKER
    SET search_path=<schema>, pg_temp
AS $$
DECLARE
    c_xid CONSTANT xid8 := pg_current_xact_id_if_assigned();
    v_note   record;
    v_newest bigint;
    v_total  bigint := 0;
BEGIN
    IF c_xid IS NULL THEN
        RETURN 0;
    END IF;
    FOR v_note IN
        SELECT place, delta, total FROM tenantfair_pending WHERE xid = c_xid AND scope_key = p_scope_key ORDER BY place DESC
    LOOP
        v_total := v_total + coalesce(v_note.total, v_note.delta);
        EXIT WHEN v_note.total IS NOT NULL;
        v_newest := coalesce(v_newest, v_note.place);
    END LOOP;
    IF v_newest IS NOT NULL THEN
        UPDATE tenantfair_pending SET total = v_total WHERE xid = c_xid AND scope_key = p_scope_key AND place = v_newest;
    END IF;
    RETURN v_total;
END
$$;


-- From tenantfair/sql/parking/tenantfair_park.v2.sql
CREATE FUNCTION tenantfair_park(p_positions bigint[],
        p_policy tenantfair_policy,
        p_now timestamp with time zone,
        p_expired_before timestamp with time zone)
    RETURNS jsonb
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY INVOKER
AS $$
DECLARE
    -- Bounds the cost of one call. Rows that are left over bring the position here again.
    c_most CONSTANT integer := 1024;
    v_reasons jsonb;
    v_moved   text[];
BEGIN
    -- step: park
    WITH old_nudge AS (
        DELETE FROM tenantfair_nudge WHERE ctid = ANY (ARRAY (
            SELECT found.ctid FROM unnest(p_positions) AS wanted (ring_position)
            CROSS JOIN LATERAL (
                SELECT ctid FROM tenantfair_nudge WHERE ring_position > 0 AND ring_position = wanted.ring_position
                LIMIT c_most
            ) AS found
        ))
        RETURNING scope_key, ring_position
    ),
    old_alarm AS (
        DELETE FROM tenantfair_alarm WHERE ctid = ANY (ARRAY (
            SELECT found.ctid FROM unnest(p_positions) AS wanted (ring_position)
            CROSS JOIN LATERAL (
                SELECT ctid FROM tenantfair_alarm WHERE ring_position = wanted.ring_position LIMIT c_most
            ) AS found
        ))
        RETURNING scope_key, ring_position
    ),
    -- The tenant that a row names may have changed its parent since the row was written.
    turn AS (
        SELECT turn.*, named.scope_key AS named, named.ring_position <> turn.ring_position AS has_moved
        FROM (
            SELECT * FROM old_nudge
            UNION SELECT * FROM old_alarm
            UNION SELECT (SELECT scope_key FROM tenantfair_schedule WHERE ring_position = wanted.ring_position), ring_position
            FROM unnest(p_positions) AS wanted (ring_position)
        ) AS named
        CROSS JOIN tenantfair_turn_of(named.scope_key) AS turn
    ),
    outlook AS MATERIALIZED (
        SELECT turn.*, summary.*
        FROM (SELECT DISTINCT ring_position, scope_key FROM turn) AS turn
        CROSS JOIN LATERAL (
            SELECT
                array_agg(coalesce(work.queue_name, '')) FILTER (WHERE work.ready_at <= p_now) AS queues,
                min(work.ready_at) FILTER (WHERE work.ready_at > p_now AND isfinite(work.ready_at)) AS due_at,
                min(work.claimed_at) AS claimed_at,
                bool_or(work.reason IS NOT NULL) AS is_limited,
                min(work.reason) FILTER (WHERE work.due_at <= p_now) AS reason
            FROM tenantfair_work(turn.scope_key, p_policy, p_now, p_expired_before) AS work
        ) AS summary
    ),
    new_nudge AS (
        INSERT INTO tenantfair_nudge (ring_position, scope_key, queue_name)
        SELECT DISTINCT ring_position, scope_key, unnest(queues) FROM outlook
    ),
    new_alarm AS (
        INSERT INTO tenantfair_alarm (ring_position, scope_key, due_at, claimed_at, is_limited)
        SELECT
            ring_position, scope_key, due_at, claimed_at,
            -- Also at a cap with nothing queued, so that the next enqueue leaves the tenant off the walk.
            is_limited OR queues IS NULL AND claimed_at IS NOT NULL AND tenantfair_is_full(scope_key, p_policy, p_now)
        FROM outlook
        WHERE is_limited OR due_at IS NOT NULL OR claimed_at IS NOT NULL
    )
    SELECT jsonb_object_agg(ring_position, reason), ARRAY (SELECT named FROM turn WHERE has_moved)
    INTO v_reasons, v_moved
    FROM outlook;
    IF v_moved <> '{}' THEN
        -- A write that overlapped the change may have missed the roster of the new group.
        INSERT INTO tenantfair_nudge (ring_position, scope_key)
        SELECT turn.ring_position, moved.scope_key
        FROM unnest(v_moved) AS moved (scope_key)
        CROSS JOIN tenantfair_turn_of(moved.scope_key) AS turn
        WHERE CASE
            WHEN tenantfair_is_unlisted(moved.scope_key, 'infinity', p_policy, p_now, p_expired_before)
                THEN tenantfair_enlist(moved.scope_key)
        END;
    END IF;
    RETURN v_reasons;
END
$$;


-- From tenantfair/sql/parking/tenantfair_nudges.v2.sql
CREATE FUNCTION tenantfair_partition_changed()
    RETURNS trigger
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
    SET enable_seqscan=off
    SET search_path=<schema>, pg_temp
AS $$
BEGIN
    IF TG_RELID <> 'tenantfair_partition'::regclass::oid THEN
        RAISE EXCEPTION '% fires for tenantfair_partition alone', TG_NAME USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    IF NEW.weight NOT BETWEEN 1 AND 256 OR NOT tenantfair_rate_is_well_formed(NEW.rate, NEW.rate_micros, NEW.burst) THEN
        RAISE EXCEPTION 'a weight is 1..256, a burst is 1..100000, and a rate comes with its microseconds per token'
            USING ERRCODE = 'check_violation', CONSTRAINT = 'tenantfair_partition_options', TABLE = 'tenantfair_partition';
    END IF;
    IF NEW.max_backlog < 1 THEN
        RAISE EXCEPTION 'a backlog quota is at least 1'
            USING ERRCODE = 'check_violation', CONSTRAINT = 'tenantfair_partition_options', TABLE = 'tenantfair_partition';
    END IF;
    INSERT INTO tenantfair_nudge (ring_position, scope_key)
    SELECT turn.ring_position, changed.scope_key
    FROM (SELECT NEW.scope_key UNION SELECT OLD.group_key) AS changed (scope_key)
    CROSS JOIN tenantfair_turn_of(changed.scope_key) AS turn
    WHERE TG_OP = 'UPDATE';
    IF OLD.group_key IS NOT NULL AND OLD.group_key IS DISTINCT FROM NEW.group_key THEN
        DELETE FROM tenantfair_roster WHERE group_key = OLD.group_key AND scope_key = OLD.scope_key AND num_nulls(scope_key) = 0;
    END IF;
    -- step: note_join
    IF TG_OP = 'UPDATE' AND NEW.group_key IS NOT NULL THEN
        -- The fold enlists a member that has unfinished runs. It orders this commit with those of the member's enqueues,
        -- and of its finishes, which may free a slot of the group.
        INSERT INTO tenantfair_pending (scope_key, delta) VALUES (NEW.scope_key, 0);
    END IF;
    RETURN NULL;
END
$$;


-- From tenantfair/sql/moving/tenantfair_hold.v1.sql
CREATE FUNCTION tenantfair_partition_held()
    RETURNS trigger
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY INVOKER
    SET search_path=<schema>, pg_temp
AS $$
BEGIN
    NEW.own_pause := NEW.paused;
    NEW.paused := true;
    RETURN NEW;
END
$$;


-- From tenantfair/sql/schema/tenantfair_partition_schedule.v1.sql
CREATE FUNCTION tenantfair_partition_schedule()
    RETURNS trigger
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
    SET search_path=<schema>, pg_temp
AS $$
BEGIN
    IF TG_RELID <> 'tenantfair_partition'::regclass::oid THEN
        RAISE EXCEPTION '% fires for tenantfair_partition alone', TG_NAME
            USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    IF NEW.scope_key <> '' AND NOT tenantfair_tenant_is_well_formed(NEW.scope_key) THEN
        RAISE EXCEPTION 'a scope key is in form NFC, has 1..255 bytes, no control characters, no white space at its ends'
            USING
                ERRCODE = 'check_violation',
                CONSTRAINT = 'tenantfair_partition_scope',
                TABLE = 'tenantfair_partition',
                COLUMN = 'scope_key';
    END IF;
    INSERT INTO tenantfair_schedule (scope_key) VALUES (NEW.scope_key);
    RETURN NULL;
END
$$;


-- From tenantfair/sql/serial/tenantfair_pass_keys.v1.sql
CREATE FUNCTION tenantfair_pass_keys(p_notes tenantfair_pending[])
    RETURNS SETOF text
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY INVOKER
    SET search_path=<schema>, pg_temp
AS $$
DECLARE
    c_now CONSTANT timestamptz := clock_timestamp();
    -- Further keys are left to the workers, so that the counts are not locked for long.
    v_left  integer := 1000;
    v_scope text;
    v_key   text;
    v_first bigint;
    v_holds boolean;
BEGIN
    FOR v_scope, v_key IN SELECT DISTINCT scope_key, serial_key FROM pg_catalog.unnest(p_notes) LOOP
        -- Earlier runs of a moving tenant may be on the other database. The end of the hold notes all its keys.
        PERFORM FROM tenantfair_partition WHERE scope_key = v_scope AND coalesce(moved_to, moving_from) IS NOT NULL;
        CONTINUE WHEN FOUND;
        v_left := v_left - 1;
        IF v_key = ''::text THEN
            INSERT INTO tenantfair_handover (scope_key, serial_key)
            SELECT DISTINCT scope_key, serial_key FROM tenantfair_run
            WHERE scope_key = v_scope AND serial_key > ''::text AND finished_at IS NULL;
            CONTINUE;
        ELSIF v_left < 0 THEN
            INSERT INTO tenantfair_handover (scope_key, serial_key) VALUES (v_scope, v_key);
            CONTINUE;
        END IF;

        SELECT id, key_held_since IS NOT NULL INTO v_first, v_holds FROM tenantfair_run
        WHERE scope_key = v_scope AND serial_key = v_key AND finished_at IS NULL
        ORDER BY key_held_since, enqueued_at, id LIMIT 1;
        CONTINUE WHEN NOT FOUND;

        IF v_holds THEN
            -- A run that is forwarded late may bring a key that is held here already. It has the higher id.
            FOR v_first IN
                SELECT id FROM tenantfair_run
                WHERE scope_key = v_scope AND serial_key = v_key AND finished_at IS NULL AND key_held_since IS NOT NULL
                ORDER BY id + 0::bigint OFFSET 1
            LOOP
                UPDATE tenantfair_run SET key_held_since = NULL WHERE id = v_first AND claim_token IS NULL;
            END LOOP;
            CONTINUE;
        END IF;

        -- A wait for the run could deadlock with cancel(), which locks the run before the count.
        UPDATE tenantfair_run
        SET status = 'running', wake_at = least(enqueued_at, c_now), key_held_since = c_now, updated_at = c_now
        WHERE id = (SELECT id FROM tenantfair_run WHERE id = v_first FOR NO KEY UPDATE SKIP LOCKED)
            AND NOT EXISTS (
                SELECT FROM tenantfair_handover WHERE scope_key = v_scope AND serial_key = v_key AND not_before > c_now
            );
        IF NOT FOUND THEN
            INSERT INTO tenantfair_handover (scope_key, serial_key) VALUES (v_scope, v_key);
        ELSE
            RETURN NEXT v_scope;
        END IF;
    END LOOP;
END
$$;


-- From tenantfair/sql/pausing/tenantfair_aside.v1.sql
CREATE FUNCTION tenantfair_paused_since(p_run_id uuid, p_due_at timestamp with time zone)
    RETURNS timestamp with time zone
    LANGUAGE sql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
    SELECT CASE
        WHEN wake_at = tenantfair_aside_at(task_path) THEN coalesce(paused_due_at, enqueued_at)
        WHEN tenantfair_paused_tasks() ? task_path THEN p_due_at
    END
    FROM tenantfair_run
    WHERE run_id = p_run_id
$$;


-- From tenantfair/sql/pausing/tenantfair_aside.v1.sql
CREATE FUNCTION tenantfair_paused_tasks()
    RETURNS jsonb
    LANGUAGE sql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
    SELECT coalesce((SELECT paused_tasks FROM tenantfair_policy WHERE id = 1 AND admission_mode = 'tenant_fair'), '[]')
$$;


-- From tenantfair/sql/schema/tenantfair_fold.v3.sql
CREATE FUNCTION tenantfair_pending_fold()
    RETURNS trigger
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
    SET search_path=<schema>, pg_temp
AS $$
BEGIN
    IF TG_RELID <> 'tenantfair_pending'::regclass::oid THEN
        RAISE EXCEPTION '% fires for tenantfair_pending alone', TG_NAME
            USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    IF NEW.delta = 0 AND NEW.batch_id IS NULL THEN
        PERFORM tenantfair_fold();
    ELSE
        INSERT INTO tenantfair_pending (xid, opens, scope_key, delta, due_at)
        VALUES (NEW.xid, true, NEW.scope_key, 0, NEW.due_at);
    END IF;
    RETURN NULL;
END
$$;


-- From tenantfair/sql/claim/tenantfair_pick_runs.v3.sql
CREATE FUNCTION tenantfair_pick_runs(p_plan tenantfair_plan,
        p_demand integer,
        p_policy tenantfair_policy,
        p_request tenantfair_request)
    RETURNS tenantfair_picked
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY INVOKER
AS $$
DECLARE
    c_kept     CONSTANT jsonb := nullif(current_setting('tenantfair.kept', true), '')::jsonb;
    v_kept     jsonb;
    v_spare    integer := 0;
    v_share    integer;
    v_setting  text;
    -- A cursor is read row by row, so nothing is counted or locked once the demand is filled. Its nested loops keep
    -- the order of the visits and of each visit's candidates.
    tenantfair_candidates NO SCROLL CURSOR FOR
        SELECT
            visit.ordinality::integer AS visit,
            own.is_group,
            CASE WHEN v_spare > 0 THEN own.heads[own.share + 1:] END AS rest,
            candidate.*,
            held.*
        FROM unnest(p_plan.visits) WITH ORDINALITY AS visit
        CROSS JOIN LATERAL (
            SELECT
                part AS tenant,
                wanted.share,
                part.group_key IS NOT NULL AS is_group,
                -- Null unless the tenant has only queued runs to start. One more than the share shows whether it is spent.
                CASE
                    WHEN part.group_key IS NOT NULL THEN NULL
                    WHEN jsonb_array_length(c_kept -> part.scope_key) > wanted.share THEN ARRAY (
                        SELECT jsonb_populate_recordset(NULL::tenantfair_candidate, c_kept -> part.scope_key)
                    )
                    WHEN NOT EXISTS (SELECT FROM tenantfair_restartable(part.scope_key, p_request.now, p_request.expired_before))
                    THEN (
                        SELECT heads FROM tenantfair_admissible_head(
                            part, p_policy, p_request, wanted.share + 1 + v_spare, p_request.expired_before
                        )
                    )
                END AS heads
            FROM tenantfair_partition AS part
            CROSS JOIN (SELECT least(p_plan.shares[visit.ordinality], p_demand)) AS wanted (share)
            WHERE part.ctid = visit.partition
            OFFSET 0
        ) AS own
        CROSS JOIN LATERAL (
            SELECT
                id, version, visit.partition, 'queued_ready' AS work_class, eligible_at, is_poison,
                cardinality(own.heads) AS room
            FROM unnest(own.heads[:own.share])
            UNION ALL
            SELECT * FROM tenantfair_tenant_candidates(
                own.tenant, visit.partition, p_policy, p_request, own.share, own.share
            )
            WHERE own.heads IS NULL AND NOT own.is_group
            UNION ALL
            SELECT * FROM tenantfair_group_candidates(own.tenant, p_policy, p_request, own.share)
            WHERE own.is_group
            OFFSET 0
        ) AS candidate
        LEFT JOIN LATERAL (
            SELECT run.ctid AS locked, run.expires_at <= coalesce(run.started_at, p_request.now) AS is_late
            FROM tenantfair_run AS run WHERE run.id = candidate.id
            -- condition: lock_run
            FOR NO KEY UPDATE SKIP LOCKED
        ) AS held ON true;
    v_visit    integer;
    v_granted  integer[] := array_fill(0, ARRAY[cardinality(p_plan.visits)]);
    v_promoted integer[] := v_granted;
    v_picks    tenantfair_pick[];
    v_is_spent boolean[];
    v_misses   text[];
    v_served   tid[];
    v_blocked  tid[];
    v_has_poison boolean := false;
BEGIN
    -- With many visits, most of what is kept would not be lent.
    IF p_plan.is_whole AND p_policy.share = 'slots' AND cardinality(p_plan.shares) * p_demand <= 128 THEN
        v_spare := p_demand;
        FOREACH v_share IN ARRAY p_plan.shares LOOP
            v_spare := greatest(0, v_spare - v_share);
        END LOOP;
    END IF;
    FOR v_run IN tenantfair_candidates LOOP
        v_visit := v_run.visit;
        CONTINUE WHEN v_granted[v_visit] = p_plan.shares[v_visit]
            OR v_run.work_class = 'queued_ready' AND v_promoted[v_visit] = v_run.room;
        IF v_run.is_group THEN
            IF v_run.partition IS NOT NULL THEN
                v_served := array_remove(v_served, v_run.partition) || v_run.partition;
            END IF;
            IF v_run.work_class = 'passed' THEN
                v_misses[v_visit] := 'cut_short';
                CONTINUE;
            END IF;
        END IF;

        IF v_run.locked IS DISTINCT FROM v_run.version THEN
            v_misses[v_visit] := CASE WHEN v_run.locked IS NULL THEN coalesce(v_misses[v_visit], 'lock_miss') ELSE 'stale' END;
            IF v_run.work_class = 'queued_ready' THEN
                v_blocked := v_blocked || v_run.partition;
            END IF;
            CONTINUE;
        ELSIF v_run.work_class = 'queued_ready' THEN
            IF v_run.partition = ANY (v_blocked) THEN
                v_misses[v_visit] := coalesce(nullif(v_misses[v_visit], 'lock_miss'), 'denied');
                CONTINUE;
            END IF;
            v_promoted[v_visit] := v_promoted[v_visit] + 1;
            v_is_spent[v_visit] := v_promoted[v_visit] = v_run.room;
            IF v_run.is_late THEN
                v_run.work_class := 'queued_late';
            END IF;
        END IF;

        v_granted[v_visit] := v_granted[v_visit] + 1;
        v_picks := v_picks || ROW(
            v_visit, v_granted[v_visit], v_run.version, v_run.partition, v_run.work_class, v_run.eligible_at, v_run.is_poison
        )::tenantfair_pick;
        EXIT WHEN cardinality(v_picks) = p_demand;
        IF v_run.is_poison THEN
            -- Poison uses no slot, so the runs after it have more room than was read.
            v_has_poison := true;
        ELSIF cardinality(v_run.rest) > 0 AND v_granted[v_visit] = p_plan.shares[v_visit] AND NOT v_has_poison THEN
            v_kept[(p_plan.visits[v_visit]).scope_key] := to_jsonb(v_run.rest);
        END IF;
    END LOOP;
    IF coalesce(c_kept, v_kept) IS NOT NULL THEN
        v_setting := set_config('tenantfair.kept', coalesce(v_kept::text, ''), true);
    END IF;
    RETURN ROW(
        v_picks, CASE cardinality(v_picks) WHEN p_demand THEN v_visit ELSE cardinality(p_plan.visits) END,
        v_granted, v_is_spent, v_misses, v_served
    )::tenantfair_picked;
END
$$;


-- From tenantfair/sql/moving/tenantfair_placement.v1.sql
CREATE FUNCTION tenantfair_placement(p_scope_keys text[])
    RETURNS TABLE(scope_key text,
        moved_to text,
        moving_from text,
        held_on text,
        received text[])
    LANGUAGE plpgsql STABLE PARALLEL UNSAFE SECURITY DEFINER
    SET enable_bitmapscan=off
    SET enable_seqscan=off
    SET plan_cache_mode=force_generic_plan
    SET search_path=<schema>, pg_temp
AS $$
BEGIN
    IF NOT (
        tenantfair_caller_may('tenantfair_run'::regclass, 'SELECT'::text)
        OR tenantfair_caller_may('tenantfair_partition'::regclass, 'SELECT'::text)
    ) THEN
        RAISE EXCEPTION 'permission denied for table tenantfair_run' USING ERRCODE = 'insufficient_privilege';
    END IF;
    RETURN QUERY
    SELECT
        part.scope_key,
        part.moved_to,
        part.moving_from,
        part.move_state ->> 'held_on'::text,
        ARRAY(SELECT jsonb_object_keys(part.move_state -> 'received'::text))
    FROM tenantfair_partition AS part
    WHERE part.scope_key = ANY (p_scope_keys);
END
$$;


-- From tenantfair/sql/claim/tenantfair_rotation.v2.sql
CREATE FUNCTION tenantfair_places(p_member tenantfair_partition)
    RETURNS TABLE(line bigint, queue_sets text[], is_for_rest boolean, turn bigint)
    LANGUAGE sql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
    WITH own (queue_set, turn) AS (
        SELECT 'all', p_member.member_turn
        UNION ALL
        SELECT key, value::bigint FROM jsonb_each(p_member.queue_turns)
    )
    SELECT pg_catalog.hash_array_extended(place.queue_sets, place.is_for_rest::integer::bigint), place.*
    FROM (
        SELECT ARRAY[queue_set], false, turn FROM own
        UNION ALL
        SELECT ARRAY (SELECT queue_set FROM own), true, p_member.joined_turn
    ) AS place (queue_sets, is_for_rest, turn)
$$;


-- From tenantfair/sql/claim/tenantfair_plan_turns.v2.sql
CREATE FUNCTION tenantfair_plan_loans(p_demand integer,
        p_limit integer,
        p_excluded bigint[],
        p_request tenantfair_request)
    RETURNS tenantfair_plan
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY INVOKER
AS $$
DECLARE
    v_borrowers tenantfair_visit[] := tenantfair_scan(0, tenantfair_lap_end(), NULL, true, 'slots', p_request);
    v_borrower  tenantfair_visit;
    v_plan      tenantfair_plan;
BEGIN
    FOR i IN 1..cardinality(v_borrowers) LOOP
        CONTINUE WHEN (v_borrowers[i]).running <> 256;
        -- The count of a group has stopped here. The rest matters only if another borrower can get as far.
        v_borrower := v_borrowers[i];
        IF (SELECT group_key FROM tenantfair_partition WHERE scope_key = v_borrower.scope_key) IS NOT NULL AND EXISTS (
            SELECT FROM unnest(v_borrowers) AS other
            WHERE other.ring_position <> ALL (p_excluded || v_borrower.ring_position)
                AND (other.running + p_demand) * v_borrower.weight > 256 * other.weight
        ) THEN
            v_borrower.running := tenantfair_group_running(v_borrower.scope_key, p_request, NULL);
            v_borrowers[i] := v_borrower;
        END IF;
    END LOOP;
    SELECT
        coalesce(array_agg(v_borrowers[loan.borrower] ORDER BY loan.first), '{}'),
        array_agg(loan.share ORDER BY loan.first),
        true
    INTO v_plan.visits, v_plan.shares, v_plan.is_loan
    FROM (
        SELECT start.borrower, count(*)::integer AS share, min(start.place) AS first
        FROM (
            SELECT
                borrower.ordinality AS borrower,
                row_number() OVER (
                    ORDER BY (borrower.running + earlier)::float8 / borrower.weight,
                        borrower.lent_at NULLS FIRST, borrower.ring_position
                ) AS place
            FROM unnest(v_borrowers) WITH ORDINALITY AS borrower
            CROSS JOIN generate_series(0, p_demand - 1) AS earlier
            WHERE borrower.ring_position <> ALL (p_excluded)
        ) AS start
        WHERE start.place <= p_demand
        GROUP BY start.borrower
        ORDER BY first
        LIMIT p_limit
    ) AS loan;
    RETURN v_plan;
END
$$;


-- From tenantfair/sql/claim/tenantfair_plan_turns.v2.sql
CREATE FUNCTION tenantfair_plan_turns(p_cursor tenantfair_cursor,
        p_demand integer,
        p_limit integer,
        p_share text,
        p_request tenantfair_request)
    RETURNS tenantfair_plan
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY INVOKER
AS $$
DECLARE
    -- A turn that is not over comes first.
    c_after  CONSTANT bigint := p_cursor.ring_position - (p_cursor.turn_used > 0)::integer;
    v_visits tenantfair_visit[] := tenantfair_scan(c_after, p_cursor.lap_end, p_limit, false, p_share, p_request);
    c_in_lap CONSTANT integer := cardinality(v_visits);
    v_next_end bigint;
    v_is_whole boolean;
    v_rounds   integer := 1;
    v_visit    tenantfair_visit;
    v_shares   integer[];
BEGIN
    IF c_in_lap < p_limit THEN
        v_next_end := tenantfair_lap_end();
        -- With nothing left in this lap, the next one reaches the tenants beyond its end.
        v_visits := v_visits || tenantfair_scan(
            0, CASE c_in_lap WHEN 0 THEN v_next_end ELSE c_after END, p_limit - c_in_lap, false, p_share, p_request
        );
        v_is_whole := cardinality(v_visits) < p_limit AND (c_in_lap = 0 OR v_next_end - 32 <= p_cursor.lap_end);
        IF v_is_whole AND p_share = 'starts' AND p_cursor.turn_used = 0 AND v_visits <> '{}' THEN
            v_rounds := greatest(1, least(
                CASE WHEN cardinality(v_visits) > 1 THEN 8 END,
                p_demand / (SELECT sum(visit.weight) FROM unnest(v_visits) AS visit)
            ));
        END IF;
    END IF;
    FOREACH v_visit IN ARRAY v_visits LOOP
        -- A weight that was lowered during a turn leaves it one more start.
        v_shares := v_shares || greatest(1, v_rounds * v_visit.weight - greatest(
            v_visit.running, CASE v_visit.ring_position WHEN p_cursor.ring_position THEN p_cursor.turn_used END
        ));
    END LOOP;
    RETURN ROW(v_visits, v_shares, false, v_is_whole, c_in_lap, v_next_end)::tenantfair_plan;
END
$$;


-- From tenantfair/sql/parking/tenantfair_nudges.v2.sql
CREATE FUNCTION tenantfair_policy_changed()
    RETURNS trigger
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
    SET search_path=<schema>, pg_temp
AS $$
BEGIN
    IF TG_RELID <> 'tenantfair_policy'::regclass::oid THEN
        RAISE EXCEPTION '% fires for tenantfair_policy alone', TG_NAME USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    IF NEW.share NOT IN ('starts', 'slots')
        OR NEW.lease_recovery NOT IN ('automatic', 'manual')
        OR NOT tenantfair_rate_is_well_formed(NEW.rate, NEW.rate_micros, NEW.burst)
        OR jsonb_typeof(NEW.paused_queues) <> 'array'
        OR jsonb_typeof(NEW.queue_caps) <> 'object'
        OR NEW.queue_caps @? 'strict $.* ? (@.type() != "number" || @ < 1 || @ > 2147483647)'::jsonpath
    THEN
        RAISE EXCEPTION 'the share, the lease recovery, the default rate, the paused queues or the queue caps are not valid'
            USING ERRCODE = 'check_violation', CONSTRAINT = 'tenantfair_policy_options', TABLE = 'tenantfair_policy';
    END IF;
    -- As text: an operator for varchar that another role creates in this schema would run as the owner.
    IF NEW.admission_mode::text = 'tenant_fair' AND OLD.admission_mode::text IS DISTINCT FROM 'tenant_fair' THEN
        INSERT INTO tenantfair_nudge (ring_position, scope_key)
        SELECT turn.ring_position, ring.scope_key FROM tenantfair_schedule AS ring
        CROSS JOIN tenantfair_turn_of(ring.scope_key) AS turn
        WHERE ring.in_ring;
        PERFORM tenantfair_enlist(ring.scope_key) FROM tenantfair_schedule AS ring WHERE ring.in_ring;
    ELSIF (NEW.max_active, NEW.rate_micros, NEW.burst, NEW.paused_queues, NEW.queue_caps)
        IS DISTINCT FROM (OLD.max_active, OLD.rate_micros, OLD.burst, OLD.paused_queues, OLD.queue_caps)
    THEN
        INSERT INTO tenantfair_nudge (ring_position, scope_key)
        SELECT ring_position, scope_key FROM tenantfair_alarm WHERE is_limited;
        PERFORM tenantfair_enlist(scope_key) FROM tenantfair_roster WHERE reason IS NOT NULL GROUP BY scope_key;
    END IF;
    RETURN NULL;
END
$$;


-- From tenantfair/sql/schema/tenantfair_policy_shape.v1.sql
CREATE FUNCTION tenantfair_policy_shape(p_id smallint,
        p_admission_mode text,
        p_max_active integer,
        p_configured_max_active integer,
        p_lease_seconds integer,
        p_max_attempts integer,
        p_scan_budget integer,
        p_policy_version bigint,
        p_scan_ring_position bigint,
        p_scan_laps bigint,
        p_scan_fruitless smallint,
        p_initialized_at timestamp with time zone)
    RETURNS boolean
    LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE SECURITY INVOKER
    SET search_path=<schema>, pg_temp
AS $$
DECLARE
    v_broken CONSTANT text := CASE
        WHEN p_id <> 1 THEN 'tenantfair_policy_single'
        WHEN p_admission_mode NOT IN ('legacy', 'tenant_fair') THEN 'tenantfair_policy_mode'
        -- Pristine, or initialised with a cap.
        WHEN CASE
            WHEN p_initialized_at IS NULL THEN p_max_active IS NOT NULL OR p_policy_version <> 0
            ELSE p_max_active IS NULL OR p_max_active < 1 OR p_policy_version < 1
        END THEN 'tenantfair_policy_shape'
        WHEN p_configured_max_active < 1 THEN 'tenantfair_policy_configured'
        WHEN p_lease_seconds NOT BETWEEN 1 AND 86400 THEN 'tenantfair_policy_lease'
        WHEN p_max_attempts NOT BETWEEN 1 AND 32767 THEN 'tenantfair_policy_attempts'
        WHEN p_scan_budget NOT BETWEEN 32 AND 4096 THEN 'tenantfair_policy_budget'
        WHEN least(p_scan_ring_position, p_scan_laps, p_scan_fruitless) < 0 THEN 'tenantfair_policy_cursor'
    END;
BEGIN
    IF v_broken IS NULL THEN
        RETURN true;
    END IF;
    RAISE EXCEPTION 'the policy violates the rule "%"', v_broken
        USING
            ERRCODE = 'check_violation',
            CONSTRAINT = v_broken,
            TABLE = 'tenantfair_policy';
END
$$;


-- From tenantfair/sql/runs/tenantfair_follow_up.v1.sql
CREATE FUNCTION tenantfair_put_off_expiry(p_run bigint, p_expires_at timestamp with time zone)
    RETURNS boolean
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY INVOKER
    SET search_path=<schema>, pg_temp
AS $$
BEGIN
    UPDATE tenantfair_run SET expires_at = p_expires_at
    WHERE id = (
        SELECT id FROM tenantfair_run
        WHERE id = p_run AND num_nonnulls(started_at, finished_at, moving_to) = 0
            AND expires_at > clock_timestamp() AND expires_at < coalesce(p_expires_at, 'infinity')
        FOR NO KEY UPDATE SKIP LOCKED
    );
    RETURN FOUND;
END
$$;


-- From tenantfair/sql/queues/tenantfair_queue_allowance.v1.sql
CREATE FUNCTION tenantfair_queue_allowance(p_queue text,
        p_policy tenantfair_policy,
        p_now timestamp with time zone,
        p_expired_before timestamp with time zone,
        OUT room integer,
        OUT opens_at timestamp with time zone,
        OUT reason text,
        OUT cap integer,
        OUT running integer)
    RETURNS record
    LANGUAGE plpgsql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
DECLARE
    c_limit CONSTANT jsonb := p_policy.queue_limits -> p_queue;
BEGIN
    cap := (c_limit -> 'cap')::integer;
    IF cap IS NOT NULL THEN
        -- The order is that of the index of claimed runs, which has about one entry for each busy thread.
        running := cardinality(ARRAY (
            SELECT true FROM tenantfair_run AS run
            WHERE run.claim_token IS NOT NULL AND run.claimed_at >= p_expired_before AND run.queue_name = p_queue
            ORDER BY run.scope_key, run.claimed_at
        ));
    END IF;
    SELECT * INTO room, opens_at, reason
    FROM tenantfair_allowance(
        false, cap - least(running, cap), (c_limit -> 'rate_micros')::bigint, coalesce((c_limit -> 'burst')::integer, 1),
        (p_policy.queue_buckets ->> p_queue)::timestamptz, p_now
    );
END
$$;


-- From tenantfair/sql/queues/tenantfair_queue_has_work.v2.sql
CREATE FUNCTION tenantfair_queue_has_work(p_queue text, p_policy tenantfair_policy, p_request tenantfair_request)
    RETURNS boolean
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY INVOKER
AS $$
DECLARE
    c_most      CONSTANT integer := 256;
    c_positions CONSTANT bigint[] := ARRAY (
        SELECT ring_position FROM tenantfair_ring(0, tenantfair_lap_end(), '{}')
        UNION ALL
        SELECT ring_position FROM tenantfair_due_alarms(p_request.now, p_request.expired_before, c_most)
        LIMIT c_most
    );
BEGIN
    IF cardinality(c_positions) = c_most THEN
        RETURN true;
    END IF;
    PERFORM tenantfair_park(ARRAY (SELECT DISTINCT unnest(c_positions)), p_policy, p_request.now, p_request.expired_before);
    -- Parking itself names no queue for work that it has not read, as in a large group.
    RETURN EXISTS (SELECT FROM tenantfair_nudge WHERE era = ANY (tenantfair_eras()) AND queue_name = p_queue)
        OR EXISTS (
            SELECT FROM tenantfair_nudge WHERE era = ANY (tenantfair_eras()) AND queue_name = '' AND xmin = pg_current_xact_id()::xid
        );
END
$$;


-- From tenantfair/sql/claim/tenantfair_queue_head.v3.sql
CREATE FUNCTION tenantfair_queue_head(p_scope text,
        p_policy tenantfair_policy,
        p_request tenantfair_request,
        p_limit integer)
    RETURNS TABLE(id bigint,
        version tid,
        wake_at timestamp with time zone,
        is_poison boolean)
    LANGUAGE sql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
    SELECT head.id, head.version, head.wake_at, head.claim_attempts >= p_request.max_attempts
    FROM (
        SELECT
            run.*,
            lane.priority,
            lane.room,
            row_number() OVER (
                PARTITION BY lane.queue_name ORDER BY lane.priority DESC, run.wake_at, run.id ROWS CURRENT ROW
            ) AS place_in_queue
        FROM (
            SELECT lane.*, tenantfair_queue_room(p_scope, lane.queue_name, p_policy) AS room
            FROM tenantfair_lane_heads(p_scope) AS lane
            WHERE lane.wake_at <= p_request.now
                AND coalesce(lane.queue_name = ANY (p_request.queues), NOT p_policy.queue_limits ? lane.queue_name)
            OFFSET 0
        ) AS lane
        CROSS JOIN LATERAL (
            SELECT run.id, run.ctid AS version, run.wake_at, run.claim_attempts FROM tenantfair_run AS run
            WHERE run.scope_key = p_scope AND run.queue_name = lane.queue_name AND run.priority = lane.priority
                AND run.wake_at <= p_request.now AND num_nulls(run.tenant_admitted_at) = 1
                -- Skips the dead entries that finding the lane has read.
                AND (run.wake_at, run.id) >= (lane.wake_at, lane.id)
            ORDER BY run.wake_at, run.id
            LIMIT least(p_limit, lane.room)
        ) AS run
    ) AS head
    WHERE head.place_in_queue <= head.room
    ORDER BY head.priority DESC, head.wake_at, head.id
    LIMIT p_limit
$$;


-- From tenantfair/sql/queues/tenantfair_queue_limits.v1.sql
CREATE FUNCTION tenantfair_queue_limits()
    RETURNS jsonb
    LANGUAGE plpgsql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
BEGIN
    RETURN coalesce((SELECT queue_limits FROM tenantfair_policy WHERE id >= 1 ORDER BY id DESC LIMIT 1), '{}');
END
$$;


-- From tenantfair/sql/queues/tenantfair_queue_outlook.v1.sql
CREATE FUNCTION tenantfair_queue_outlook(p_queue text, p_now timestamp with time zone)
    RETURNS TABLE(opens_at timestamp with time zone,
        reason text,
        cap integer,
        running integer)
    LANGUAGE plpgsql STABLE PARALLEL UNSAFE SECURITY INVOKER
    SET enable_bitmapscan=off
    SET enable_seqscan=off
    SET jit=off
    SET search_path=<schema>, pg_temp
AS $$
BEGIN
    RETURN QUERY
    SELECT
        greatest(own.opens_at, CASE WHEN own.running < own.cap THEN (
            SELECT latest.finished_at
            FROM (
                SELECT finished_at, queue_name FROM tenantfair_run WHERE finished_at <= p_now
                ORDER BY finished_at DESC LIMIT 256
            ) AS latest
            WHERE latest.queue_name = p_queue
            LIMIT 1
        ) END),
        own.reason, own.cap, own.running
    FROM tenantfair_policy AS policy
    CROSS JOIN tenantfair_queue_allowance(
        p_queue, policy, p_now, tenantfair_cutoff(policy.lease_recovery, p_now - make_interval(secs => policy.lease_seconds))
    ) AS own
    WHERE policy.id = 1 AND policy.admission_mode = 'tenant_fair' AND policy.queue_limits ? p_queue;
END
$$;


-- From tenantfair/sql/claim/tenantfair_admission.v2.sql
CREATE FUNCTION tenantfair_queue_room(p_scope text, p_queue text, p_policy tenantfair_policy)
    RETURNS integer
    LANGUAGE sql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
    SELECT CASE
        WHEN p_policy.paused_queues ? p_queue THEN 0
        WHEN p_policy.queue_caps ? p_queue
            THEN tenantfair_queue_slots(p_scope, p_queue, (p_policy.queue_caps -> p_queue)::integer)
        ELSE 2147483647
    END
$$;


-- From tenantfair/sql/queues/tenantfair_queue_set.v1.sql
CREATE FUNCTION tenantfair_queue_set(p_queue text, p_queues text[], p_limits jsonb)
    RETURNS text[]
    LANGUAGE plpgsql IMMUTABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
BEGIN
    RETURN CASE
        WHEN p_limits ? p_queue THEN ARRAY[p_queue]
        WHEN p_queues IS NOT NULL THEN ARRAY (SELECT name FROM unnest(p_queues) AS name WHERE NOT p_limits ? name)
    END;
END
$$;


-- From tenantfair/sql/claim/tenantfair_admission.v2.sql
CREATE FUNCTION tenantfair_queue_slots(p_scope text, p_queue text, p_cap integer)
    RETURNS integer
    LANGUAGE plpgsql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
BEGIN
    RETURN p_cap - cardinality(ARRAY (
        SELECT true FROM tenantfair_admitted(p_scope) AS admitted WHERE admitted.queue_name = p_queue LIMIT p_cap
    ));
END
$$;


-- From tenantfair/sql/claim/tenantfair_queued_candidates.v3.sql
CREATE FUNCTION tenantfair_queued_candidates(p_tenant tenantfair_partition,
        p_partition tid,
        p_policy tenantfair_policy,
        p_request tenantfair_request,
        p_share integer)
    RETURNS SETOF tenantfair_candidate
    LANGUAGE sql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
    SELECT head.id, head.version, p_partition, 'queued_ready', head.eligible_at, head.is_poison, cardinality(queue.heads)
    FROM tenantfair_admissible_head(p_tenant, p_policy, p_request, p_share + 1, '-infinity') AS queue
    CROSS JOIN unnest(queue.heads[:p_share]) AS head
$$;


-- From tenantfair/sql/queues/tenantfair_queues_changed.v1.sql
CREATE FUNCTION tenantfair_queues_changed()
    RETURNS trigger
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY INVOKER
    SET search_path=<schema>, pg_temp
AS $$
BEGIN
    -- A value of the wrong type fails its cast.
    IF EXISTS (
        SELECT FROM jsonb_each(NEW.queue_limits)
        WHERE key = '' OR jsonb_typeof(value) <> 'object' OR (value -> 'cap')::integer < 1
            OR NOT tenantfair_rate_is_well_formed(value ->> 'rate', (value -> 'rate_micros')::bigint, (value -> 'burst')::integer)
    ) THEN
        RAISE EXCEPTION 'the queue limits are not valid'
            USING ERRCODE = 'check_violation', CONSTRAINT = 'tenantfair_policy_options', TABLE = 'tenantfair_policy';
    END IF;
    NEW.queue_pause_ends := NEW.queue_pause_ends - ARRAY (
        SELECT key FROM jsonb_each_text(NEW.queue_pause_ends)
        WHERE (NEW.paused_queues ? key AND isfinite(value::timestamptz)) IS NOT TRUE
    );
    RETURN NEW;
END
$$;


-- From tenantfair/sql/parking/tenantfair_nudges.v2.sql
CREATE FUNCTION tenantfair_rate_is_well_formed(p_rate text, p_micros bigint, p_burst integer)
    RETURNS boolean
    LANGUAGE sql IMMUTABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
    SELECT (p_rate IS NULL) = (p_micros IS NULL)
        AND (p_micros BETWEEN 1::bigint AND 86400000000) IS NOT FALSE
        AND (p_burst BETWEEN 1 AND 100000) IS NOT FALSE
$$;


-- From tenantfair/sql/parking/tenantfair_roster.v1.sql
CREATE FUNCTION tenantfair_refresh(p_parent text,
        p_scopes text[],
        p_policy tenantfair_policy,
        p_request tenantfair_request)
    RETURNS void
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY INVOKER
AS $$
DECLARE
    -- Bounds the cost of one call. A member with more rows gets a timer that is due.
    c_most CONSTANT integer := 1024;
BEGIN
    WITH named AS MATERIALIZED (
        SELECT coalesce(p_parent, (found.tenant).group_key) AS group_key, wanted.scope_key, found.tenant
        FROM (SELECT DISTINCT unnest(p_scopes)) AS wanted (scope_key)
        LEFT JOIN LATERAL (
            SELECT part AS tenant FROM tenantfair_partition AS part WHERE part.scope_key = wanted.scope_key LIMIT 1
        ) AS found ON true
    ),
    old AS (
        DELETE FROM tenantfair_roster WHERE ctid = ANY (ARRAY (
            SELECT found.ctid FROM named
            CROSS JOIN LATERAL (
                SELECT ctid FROM tenantfair_roster
                WHERE group_key = named.group_key AND scope_key = named.scope_key AND num_nulls(scope_key) = 0
                -- A member that is leaving its group has locked its rows.
                LIMIT c_most FOR UPDATE SKIP LOCKED
            ) AS found
        ))
        RETURNING group_key, scope_key
    ),
    member AS (
        SELECT * FROM named WHERE (tenant).group_key = group_key
    ),
    left_over AS (
        INSERT INTO tenantfair_roster (group_key, scope_key, ready_at)
        SELECT group_key, scope_key, p_request.now FROM old GROUP BY group_key, scope_key HAVING count(*) = c_most
    ),
    slots AS (
        INSERT INTO tenantfair_roster (group_key, scope_key, holds_slots)
        SELECT group_key, scope_key, true FROM member WHERE tenantfair_holds_slots(scope_key)
    )
    INSERT INTO tenantfair_roster (
        group_key, scope_key, is_queued, queue_name, due_at, ready_at, reason, claimed_at, line, queue_sets, is_for_rest, turn
    )
    SELECT member.group_key, member.scope_key, work.*, place.*
    FROM member
    CROSS JOIN LATERAL (
        SELECT is_queued, coalesce(queue_name, ''), min(due_at), min(ready_at) AS ready_at, reason, claimed_at
        FROM tenantfair_tenant_work(member.tenant, p_policy, p_request.now, p_request.expired_before)
        GROUP BY is_queued, queue_name, reason, claimed_at, ready_at <= p_request.now
    ) AS work
    LEFT JOIN LATERAL (SELECT * FROM tenantfair_places(member.tenant) WHERE work.ready_at <= p_request.now) AS place ON true;
END
$$;


-- From tenantfair/sql/pausing/tenantfair_aside.v1.sql
CREATE FUNCTION tenantfair_refund(p_scope text)
    RETURNS void
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY INVOKER
AS $$
DECLARE
    c_default CONSTANT bigint := (SELECT rate_micros FROM tenantfair_policy WHERE id = 1);
    c_parent  CONSTANT text := (SELECT group_key FROM tenantfair_partition WHERE scope_key = p_scope);
BEGIN
    -- The default rate applies to a parent's own runs only.
    UPDATE tenantfair_partition
    SET bucket_empty_at = bucket_empty_at - coalesce(rate_micros, c_default) * interval '1 microsecond'
    WHERE scope_key = ANY (ARRAY[p_scope, c_parent])
        AND (rate_micros IS NOT NULL OR scope_key = p_scope AND c_default IS NOT NULL);
END
$$;


-- From tenantfair/sql/claim/tenantfair_admission.v2.sql
CREATE FUNCTION tenantfair_restartable(p_scope text,
        p_now timestamp with time zone,
        p_expired_before timestamp with time zone)
    RETURNS TABLE(id bigint,
        version tid,
        queue_name text,
        work_class text,
        eligible_at timestamp with time zone,
        claim_attempts integer)
    LANGUAGE sql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
    (
        SELECT run.id, run.ctid, run.queue_name, 'admitted_ready', run.wake_at, run.claim_attempts
        FROM tenantfair_run AS run
        WHERE run.scope_key = p_scope AND run.tenant_admitted_at IS NOT NULL AND run.wake_at <= p_now
        ORDER BY run.wake_at, run.id
    )
    UNION ALL
    (
        SELECT run.id, run.ctid, run.queue_name, 'expired', run.claimed_at, run.claim_attempts
        FROM tenantfair_run AS run
        WHERE run.scope_key = p_scope AND run.tenant_admitted_at IS NOT NULL AND run.claim_token IS NOT NULL
            AND run.claimed_at < p_expired_before
        ORDER BY run.claimed_at, run.id
    )
$$;


-- From tenantfair/sql/serial/tenantfair_retry_handovers.v1.sql
CREATE FUNCTION tenantfair_retry_handovers(p_scope_key text, p_keys text[], p_now timestamp with time zone)
    RETURNS void
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
    SET enable_bitmapscan=off
    SET enable_seqscan=off
    SET search_path=<schema>, pg_temp
AS $$
BEGIN
    IF NOT tenantfair_caller_may('tenantfair_run'::regclass, 'UPDATE'::text) THEN
        RAISE EXCEPTION 'permission denied for table tenantfair_run' USING ERRCODE = 'insufficient_privilege';
    END IF;
    DELETE FROM tenantfair_handover WHERE ctid = ANY (ARRAY (
        SELECT ctid FROM tenantfair_handover
        WHERE scope_key = p_scope_key AND serial_key = ANY (p_keys) AND not_before <= p_now
        FOR UPDATE SKIP LOCKED
    ));
    INSERT INTO tenantfair_pending (scope_key, delta, due_at, serial_key)
    SELECT p_scope_key, 0, 'infinity', taken.serial_key FROM pg_catalog.unnest(p_keys) AS taken (serial_key)
    -- A note would bring a removed tenant back.
    WHERE (
        SELECT true FROM tenantfair_run AS run
        WHERE run.scope_key = p_scope_key AND run.serial_key = taken.serial_key AND run.finished_at IS NULL LIMIT 1
    );
END
$$;


-- From tenantfair/sql/batches/tenantfair_batch_notes.v1.sql
CREATE FUNCTION tenantfair_review_batch(p_batch_id uuid, p_adds_to integer)
    RETURNS void
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
    SET search_path=<schema>, pg_temp
AS $$
BEGIN
    IF NOT tenantfair_caller_may('tenantfair_run'::regclass, 'INSERT, UPDATE'::text) THEN
        RAISE EXCEPTION 'permission denied for table tenantfair_run' USING ERRCODE = 'insufficient_privilege';
    END IF;
    INSERT INTO tenantfair_pending (scope_key, delta, due_at, batch_id, adds_to)
    SELECT scope_key, 0, 'infinity', batch_id, p_adds_to FROM tenantfair_batch WHERE batch_id = p_batch_id;
    IF NOT FOUND AND p_adds_to IS NOT NULL THEN
        RAISE EXCEPTION 'batch % is gone', p_batch_id USING ERRCODE = 'serialization_failure';
    END IF;
END
$$;


-- From tenantfair/sql/claim/tenantfair_ring.v3.sql
CREATE FUNCTION tenantfair_ring(p_after bigint, p_until bigint, p_queues text[])
    RETURNS TABLE(ring_position bigint)
    LANGUAGE sql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
    WITH RECURSIVE walk (ring_position, eras) AS (
        SELECT p_after, tenantfair_eras()
        UNION ALL
        SELECT tenantfair_next_nudged(walk.ring_position, p_until, p_queues, walk.eras), walk.eras
        FROM walk
        WHERE walk.ring_position < p_until
    )
    SELECT walk.ring_position FROM walk WHERE walk.ring_position > p_after
$$;


-- From tenantfair/sql/parking/tenantfair_ring_truncated.v3.sql
CREATE FUNCTION tenantfair_ring_truncated()
    RETURNS trigger
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
    SET search_path=<schema>, pg_temp
AS $$
BEGIN
    IF TG_RELID <> 'tenantfair_schedule'::regclass::oid THEN
        RAISE EXCEPTION '% fires for tenantfair_schedule alone', TG_NAME USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    TRUNCATE tenantfair_nudge, tenantfair_alarm, tenantfair_cursor, tenantfair_roster;
    DELETE FROM tenantfair_handover;
    -- A restore may follow. The next sweep then opens the eras of the restored rows.
    DELETE FROM tenantfair_era WHERE newest > 0;
    PERFORM set_config('tenantfair.era_' || 'tenantfair_era'::regclass::oid::text, '', true);
    RETURN NULL;
END
$$;


-- From tenantfair/sql/parking/tenantfair_roster.v1.sql
CREATE FUNCTION tenantfair_roster_work(p_parent text,
        p_now timestamp with time zone,
        p_expired_before timestamp with time zone)
    RETURNS TABLE(is_queued boolean,
        queue_name text,
        due_at timestamp with time zone,
        ready_at timestamp with time zone,
        reason text,
        claimed_at timestamp with time zone)
    LANGUAGE sql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
    SELECT
        head.is_queued, nullif(head.queue_name, ''), least(head.due_at, p_now), least(head.ready_at, p_now), NULL::text,
        NULL::timestamptz
    FROM tenantfair_lines(p_parent) AS head
    WHERE tenantfair_line_serves(head, NULL)
    UNION ALL
    SELECT kind.is_queued, NULL, timer.due_at, timer.ready_at, timer.reason, NULL
    FROM (VALUES (false), (true)) AS kind (is_queued)
    CROSS JOIN LATERAL (
        SELECT * FROM tenantfair_roster AS timer
        WHERE timer.group_key = p_parent AND timer.is_queued = kind.is_queued AND timer.line IS NULL
            AND timer.ready_at IS NOT NULL
        ORDER BY timer.ready_at LIMIT 1
    ) AS timer
    UNION ALL
    SELECT
        false, NULL, claim.expired_at, claim.expired_at, NULL, CASE WHEN claim.expired_at IS NULL THEN claim.claimed_at END
    FROM (
        SELECT claim.claimed_at, CASE WHEN claim.claimed_at < p_expired_before THEN claim.claimed_at END AS expired_at
        FROM tenantfair_roster AS claim
        WHERE claim.group_key = p_parent AND claim.claimed_at IS NOT NULL
        ORDER BY claim.claimed_at LIMIT 1
    ) AS claim
    UNION ALL
    (
        SELECT held.is_queued, nullif(held.queue_name, ''), held.due_at, held.ready_at, held.reason, NULL
        FROM tenantfair_roster AS held
        WHERE held.group_key = p_parent AND held.reason IS NOT NULL
        ORDER BY held.due_at LIMIT 1
    )
$$;


-- From tenantfair/sql/claim/tenantfair_rotation.v2.sql
CREATE FUNCTION tenantfair_rotate(p_members text[], p_queues text[])
    RETURNS void
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY INVOKER
AS $$
DECLARE
    v_member text;
BEGIN
    FOREACH v_member IN ARRAY p_members LOOP
        IF p_queues IS NULL THEN
            UPDATE tenantfair_partition AS member
            SET member_turn = 1 + (
                SELECT last.member_turn FROM tenantfair_partition AS last
                WHERE last.group_key = member.group_key ORDER BY last.member_turn DESC LIMIT 1
            )
            WHERE member.scope_key = v_member;
        ELSE
            UPDATE tenantfair_partition
            SET queue_turns = coalesce(queue_turns, '{}')
                || jsonb_build_object(to_jsonb(p_queues)::text, tenantfair_next_turn(group_key))
            WHERE scope_key = v_member;
        END IF;
    END LOOP;
END
$$;


-- From tenantfair/sql/parking/tenantfair_run_changed.v3.sql
CREATE FUNCTION tenantfair_run_changed()
    RETURNS trigger
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
    SET enable_seqscan=off
    SET search_path=<schema>, pg_temp
AS $$
BEGIN
    IF TG_RELID <> 'tenantfair_run'::regclass::oid THEN
        RAISE EXCEPTION '% fires for tenantfair_run alone', TG_NAME USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    IF OLD.finished_at IS NOT NULL OR OLD.serial_key IS NOT NULL AND OLD.key_held_since IS NULL THEN
        -- The fold sees a revived run, and nudges a tenant once for all the keys that it passes on.
        RETURN NULL;
    END IF;
    INSERT INTO tenantfair_nudge (ring_position, scope_key)
    SELECT turn.ring_position, NEW.scope_key FROM tenantfair_turn_of(NEW.scope_key) AS turn;
    IF NOT FOUND THEN
        -- This transaction enqueued the tenant's first run, and its fold will create the position.
        INSERT INTO tenantfair_pending (scope_key, delta) VALUES (NEW.scope_key, 0);
    END IF;
    PERFORM tenantfair_enlist(NEW.scope_key);
    RETURN NULL;
END
$$;


-- From tenantfair/sql/schema/tenantfair_run_updated.v2.sql
CREATE FUNCTION tenantfair_run_deleted()
    RETURNS trigger
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
    SET search_path=<schema>, pg_temp
AS $$
BEGIN
    IF TG_RELID <> 'tenantfair_run'::regclass::oid THEN
        RAISE EXCEPTION '% fires for tenantfair_run alone', TG_NAME
            USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    -- A batch counts a deleted member as cancelled, unless a move has taken it to another database.
    INSERT INTO tenantfair_pending (scope_key, delta, cancelled, batch_id, due_at)
    SELECT
        scope_key, - count(*), count(*),
        CASE WHEN batch_stage IS NOT NULL AND moving_to IS NULL THEN batch_id END AS member_of,
        CASE WHEN bool_or(tenant_admitted_at IS NOT NULL OR claimed_at IS NOT NULL) THEN '-infinity' ELSE 'infinity' END::timestamptz
    FROM old_runs
    WHERE finished_at IS NULL
    GROUP BY scope_key, member_of;
    RETURN NULL;
END
$$;


-- From tenantfair/sql/schema/tenantfair_run_inserted.v4.sql
CREATE FUNCTION tenantfair_run_inserted()
    RETURNS trigger
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
    SET search_path=<schema>, pg_temp
AS $$
DECLARE
    v_is_misnamed boolean;
BEGIN
    IF TG_RELID <> 'tenantfair_run'::regclass::oid THEN
        RAISE EXCEPTION '% fires for tenantfair_run alone', TG_NAME
            USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    -- A single enqueue has nothing to add up, and starting the aggregates below takes longer than noting it.
    IF NOT EXISTS (SELECT FROM new_runs OFFSET 1) THEN
        INSERT INTO tenantfair_pending (scope_key, delta, due_at)
        SELECT scope_key, 1, coalesce(wake_at, '-infinity') FROM new_runs
        WHERE finished_at IS NULL AND batch_stage IS NULL AND serial_key IS NULL
            AND tenantfair_tenant_is_well_formed(nullif(scope_key, ''));
        IF FOUND THEN
            RETURN NULL;
        END IF;
    END IF;
    WITH inserted AS MATERIALIZED (
        SELECT
            scope_key,
            count(*) FILTER (WHERE finished_at IS NULL) AS unfinished,
            min(coalesce(wake_at, CASE WHEN serial_key IS NULL THEN '-infinity' ELSE 'infinity' END::timestamptz))
                FILTER (WHERE finished_at IS NULL) AS due_at,
            CASE WHEN batch_stage IS NOT NULL THEN batch_id END AS member_of,
            serial_key
        FROM new_runs
        GROUP BY scope_key, member_of, serial_key
    ),
    noted AS (
        INSERT INTO tenantfair_pending (scope_key, delta, due_at, batch_id, serial_key)
        SELECT * FROM inserted WHERE unfinished > 0::bigint AND tenantfair_tenant_is_well_formed(nullif(scope_key, ''))
    )
    SELECT true INTO v_is_misnamed FROM inserted WHERE NOT tenantfair_tenant_is_well_formed(nullif(scope_key, ''));
    IF v_is_misnamed THEN
        RAISE EXCEPTION 'a tenant id is in form NFC, has 1..255 bytes, no control characters, no white space at its ends'
            USING
                ERRCODE = 'check_violation',
                CONSTRAINT = 'tenantfair_run_tenant',
                TABLE = 'tenantfair_run',
                COLUMN = 'tenant_id';
    END IF;
    RETURN NULL;
END
$$;


-- From tenantfair/sql/schema/tenantfair_run_shape.v1.sql
CREATE FUNCTION tenantfair_run_shape(p_tenant_id text,
        p_status text,
        p_wake_at timestamp with time zone,
        p_claim_token uuid,
        p_claimed_at timestamp with time zone,
        p_admitted_at timestamp with time zone,
        p_poisoned_at timestamp with time zone,
        p_poison_reason text,
        p_finished_at timestamp with time zone,
        p_claim_attempts integer,
        p_claim_abandons integer,
        p_failures integer,
        p_checkpoint_seq bigint,
        p_retry_limit smallint)
    RETURNS boolean
    LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE SECURITY INVOKER
    SET search_path=<schema>, pg_temp
AS $$
DECLARE
    v_broken text;
BEGIN
    -- What claims and heartbeats write is known first: an expression is compiled in each transaction that comes to it.
    IF p_status = 'running' AND p_claim_token IS NOT NULL AND p_claimed_at IS NOT NULL
        AND num_nonnulls(p_wake_at, p_poisoned_at, p_poison_reason, p_finished_at) = 0
        AND p_tenant_id IS DISTINCT FROM ''
        AND least(p_claim_attempts, p_claim_abandons, p_failures, p_checkpoint_seq, p_retry_limit) >= 0
    THEN
        RETURN true;
    END IF;
    v_broken := CASE
        -- The full rule is checked once per inserted statement and scope (tenantfair_run_unfinished).
        WHEN p_tenant_id = '' THEN 'tenantfair_run_tenant'
        -- Names every status there is, so it also refuses any other.
        WHEN CASE
            WHEN p_status IN ('running', 'waiting') THEN p_finished_at IS NOT NULL
            WHEN p_status IN ('completed', 'failed', 'cancelled') THEN p_finished_at IS NULL
            ELSE true
        END THEN 'tenantfair_run_status'
        WHEN (p_claim_token IS NULL) <> (p_claimed_at IS NULL) THEN 'tenantfair_run_claim_pair'
        WHEN (p_poisoned_at IS NULL) <> (p_poison_reason IS NULL) THEN 'tenantfair_run_poison_pair'
        WHEN p_status <> 'running' AND num_nonnulls(p_wake_at, p_claim_token, p_admitted_at, p_poisoned_at) > 0
        THEN 'tenantfair_run_idle_shape'
        WHEN p_poisoned_at IS NOT NULL AND num_nonnulls(p_wake_at, p_claim_token, p_admitted_at) > 0
        THEN 'tenantfair_run_poisoned_shape'
        -- A healthy running row is due at a time or claimed, never both, never neither.
        WHEN p_status = 'running' AND p_poisoned_at IS NULL AND num_nonnulls(p_wake_at, p_claim_token) <> 1
        THEN 'tenantfair_run_running_shape'
        -- What psycopg cannot load must not be stored (decision 0003).
        WHEN p_wake_at NOT BETWEEN '0001-01-01 00:00:00+00' AND '9999-12-31 23:59:59.999999+00'
        THEN 'tenantfair_run_wake_range'
        WHEN least(p_claim_attempts, p_claim_abandons, p_failures, p_checkpoint_seq, p_retry_limit) < 0
        THEN 'tenantfair_run_counters'
    END;
    IF v_broken IS NULL THEN
        RETURN true;
    END IF;
    RAISE EXCEPTION 'the run violates the rule "%"', v_broken
        USING
            ERRCODE = 'check_violation',
            CONSTRAINT = v_broken,
            TABLE = 'tenantfair_run';
END
$$;


-- From tenantfair/sql/schema/tenantfair_run_updated.v2.sql
CREATE FUNCTION tenantfair_run_updated()
    RETURNS trigger
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
    SET search_path=<schema>, pg_temp
AS $$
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
            INSERT INTO tenantfair_pending (scope_key, delta, due_at, batch_id, completed, failed, cancelled)
            VALUES (
                NEW.scope_key, v_delta, v_due, NEW.batch_id,
                (NEW.status = 'completed')::integer - (OLD.status = 'completed')::integer,
                (NEW.status = 'failed')::integer - (OLD.status = 'failed')::integer,
                (NEW.status = 'cancelled')::integer - (OLD.status = 'cancelled')::integer
            );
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
$$;


-- From tenantfair/sql/claim/tenantfair_plan_turns.v2.sql
CREATE FUNCTION tenantfair_running(p_scope text, p_request tenantfair_request)
    RETURNS integer
    LANGUAGE plpgsql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
BEGIN
    RETURN CASE
        WHEN (SELECT true FROM tenantfair_partition WHERE group_key = p_scope ORDER BY member_turn DESC LIMIT 1)
            THEN tenantfair_group_running(p_scope, p_request, 256)
        ELSE (SELECT count(*) FROM tenantfair_live_claims(p_scope, p_request))
    END;
END
$$;


-- From tenantfair/sql/explain/tenantfair_explain.v2.sql
CREATE FUNCTION tenantfair_runs_ahead(p_run tenantfair_run,
        p_tenant tenantfair_partition,
        p_policy tenantfair_policy,
        p_request tenantfair_request,
        p_limit integer)
    RETURNS integer
    LANGUAGE plpgsql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
DECLARE
    v_share integer;
    v_ahead integer;
BEGIN
    p_tenant.max_active := 2147483647;
    p_tenant.rate_micros := NULL;
    p_policy.rate_micros := NULL;
    p_policy.queue_caps := p_policy.queue_caps - p_run.queue_name;
    -- A run near the head of a long queue is found without reading p_limit rows.
    FOREACH v_share IN ARRAY ARRAY[least(64, p_limit), p_limit] LOOP
        SELECT candidate.ordinality - 1 INTO v_ahead
        FROM tenantfair_tenant_candidates(p_tenant, NULL, p_policy, p_request, v_share, v_share)
            WITH ORDINALITY AS candidate
        WHERE candidate.id = p_run.id AND candidate.ordinality <= v_share;
        EXIT WHEN FOUND;
    END LOOP;
    RETURN coalesce(v_ahead, p_limit);
END
$$;


-- From tenantfair/sql/claim/tenantfair_walk.v2.sql
CREATE FUNCTION tenantfair_save_cursor(p_cursor tenantfair_cursor, p_policy tid, p_now timestamp with time zone)
    RETURNS boolean
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY INVOKER
AS $$
BEGIN
    IF p_cursor.queues IS NULL THEN
        UPDATE tenantfair_policy
        SET
            scan_ring_position = p_cursor.ring_position, scan_laps = p_cursor.laps, scan_lap_end = p_cursor.lap_end,
            scan_turn_used = p_cursor.turn_used, updated_at = p_now
        WHERE ctid = p_policy;
    ELSE
        INSERT INTO tenantfair_cursor SELECT p_cursor.*
        ON CONFLICT (queues) DO UPDATE
        SET (ring_position, laps, lap_end, turn_used)
            = (excluded.ring_position, excluded.laps, excluded.lap_end, excluded.turn_used);
        -- An edit of the policy under REPEATABLE READ must fail if it cannot see this call's alarms.
        UPDATE tenantfair_policy SET updated_at = p_now WHERE ctid = p_policy;
    END IF;
    RETURN true;
END
$$;


-- From tenantfair/sql/claim/tenantfair_scan.v4.sql
CREATE FUNCTION tenantfair_scan(p_after bigint,
        p_until bigint,
        p_limit integer,
        p_borrowers boolean,
        p_share text,
        p_request tenantfair_request)
    RETURNS tenantfair_visit[]
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY INVOKER
AS $$
DECLARE
    v_queues text[] := p_request.queues;
    -- The borrowers that tenantfair_walk_sets keeps from this walk.
    c_passed CONSTANT bigint[] := nullif(current_setting('tenantfair.passed', true), '')::bigint[];
BEGIN
    IF v_queues IS NULL AND tenantfair_queue_limits() <> '{}' THEN
        -- Tenants that wait only in limited queues are not on this walk.
        v_queues := tenantfair_nudged_queues(tenantfair_queue_limits());
    END IF;
    RETURN ARRAY (
        SELECT ROW(
            ring.ring_position, place.scope_key, part.partition,
            part.scope_key IS NULL AND place.scope_key IS NOT NULL,
            coalesce(part.weight, 1), coalesce(part.running, 0), part.lent_at,
            -- Nudges pile up on a tenant that always has work, so a visit that finds 64 parks it.
            part.scope_key IS NOT NULL AND EXISTS (
                SELECT FROM tenantfair_nudge AS nudge
                WHERE nudge.era = ANY ((SELECT tenantfair_eras())::bigint[]) AND num_nulls(nudge.era) = 0
                    AND nudge.ring_position = ring.ring_position
                OFFSET 63
            )
        )::tenantfair_visit
        FROM tenantfair_ring(p_after, p_until, v_queues) AS ring
        LEFT JOIN LATERAL (
            SELECT scope_key FROM tenantfair_schedule WHERE ring_position = ring.ring_position LIMIT 1
        ) AS place ON true
        LEFT JOIN LATERAL (
            SELECT
                scope_key, weight, lent_at,
                -- A tenant that has joined a group may still have nudges at its own position.
                CASE WHEN (group_key <> scope_key) IS NOT TRUE THEN ctid END AS partition,
                CASE
                    WHEN p_share <> 'slots' THEN NULL
                    WHEN p_borrowers OR group_key IS NOT NULL THEN tenantfair_running(scope_key, p_request)
                    -- A turn passes a borrower, however many claims it has.
                    ELSE cardinality(ARRAY (SELECT true FROM tenantfair_live_claims(place.scope_key, p_request) LIMIT weight))
                END AS running
            -- Read backwards: behind an old snapshot, dead versions pile up before the newest.
            FROM tenantfair_partition WHERE scope_key BETWEEN place.scope_key AND place.scope_key
            ORDER BY scope_key DESC LIMIT 1
            FOR NO KEY UPDATE SKIP LOCKED
        ) AS part ON true
        WHERE (coalesce(part.running, 0) >= coalesce(part.weight, 1)) = p_borrowers AND CASE
            WHEN (ring.ring_position = ANY (c_passed)) IS NOT TRUE THEN true
            -- One of its runs may have ended since, and a tenant below its share is never passed.
            WHEN p_share = 'slots' THEN NOT p_borrowers
            ELSE part.weight > tenantfair_running(place.scope_key, ROW(NULL, p_request.expired_before, 1, 1, NULL, NULL))
        END
        LIMIT p_limit
    );
END
$$;


-- From tenantfair/sql/queues/tenantfair_scarce_borrowers.v1.sql
CREATE FUNCTION tenantfair_scarce_borrowers(p_queue text,
        p_lendable integer,
        p_request tenantfair_request,
        p_policy tenantfair_policy,
        OUT passed bigint[],
        OUT has_taker boolean,
        OUT has_rivals boolean)
    RETURNS record
    LANGUAGE plpgsql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
DECLARE
    c_open CONSTANT text[] := ARRAY (
        SELECT name FROM tenantfair_sets(p_request, p_policy, p_lendable) WHERE room > 0 AND NOT is_scarce AND name <> p_queue
    );
    c_is_rate CONSTANT boolean := (
        SELECT room IS DISTINCT FROM cap - running
        FROM tenantfair_queue_allowance(p_queue, p_policy, p_request.now, p_request.expired_before)
    );
BEGIN
    WITH rival AS MATERIALIZED (
        SELECT weight, running, is_left_out, count(*) AS tenants
        FROM (
            SELECT weight, running, bool_or(in_set = 0) AS is_left_out
            FROM tenantfair_contenders(c_open, p_lendable, p_request, p_policy) AS other
            WHERE NOT c_is_rate OR NOT EXISTS (
                SELECT FROM tenantfair_nudge AS nudge
                WHERE nudge.ring_position > 0 AND nudge.ring_position = other.ring_position AND nudge.queue_name IN (p_queue, '')
                OFFSET 0
            )
            GROUP BY ring_position, weight, running
        ) AS tenant
        GROUP BY weight, running, is_left_out
    ),
    borrower AS (
        SELECT own.ring_position, p_lendable <= (
            -- A rival with nothing running in its set wins a tie. It may be the borrower itself.
            SELECT coalesce(sum(rival.tenants * greatest(
                0, (load.runs * rival.weight + own.weight - (NOT rival.is_left_out)::integer) / own.weight - rival.running,
                rival.weight - rival.running
            )), 0)
            FROM rival
        ) AS is_passed
        FROM tenantfair_contenders(ARRAY[p_queue], 0, p_request, p_policy) AS own
        CROSS JOIN LATERAL (SELECT own.running - least(own.in_unlimited, CASE WHEN NOT c_is_rate THEN 1 END)) AS load (runs)
        WHERE own.running >= own.weight
    )
    SELECT array_agg(ring_position) FILTER (WHERE is_passed), bool_or(NOT is_passed) IS TRUE, EXISTS (TABLE rival)
    INTO passed, has_taker, has_rivals
    FROM borrower;
END
$$;


-- From tenantfair/sql/schema/tenantfair_schedule_guard.v1.sql
CREATE FUNCTION tenantfair_schedule_guard()
    RETURNS trigger
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY INVOKER
    SET search_path=<schema>, pg_temp
AS $$
BEGIN
    IF TG_OP = 'INSERT' THEN
        RAISE EXCEPTION 'a new ring position starts with a count of 0'
            USING ERRCODE = 'integrity_constraint_violation';
    END IF;

    IF TG_OP = 'UPDATE' THEN
        IF NEW.scope_key IS DISTINCT FROM OLD.scope_key OR NEW.ring_position IS DISTINCT FROM OLD.ring_position THEN
            RAISE EXCEPTION 'scope and ring position never change'
                USING ERRCODE = 'integrity_constraint_violation';
        END IF;
        RAISE EXCEPTION 'unfinished_count moves only with the runs it counts'
            USING ERRCODE = 'integrity_constraint_violation';
    END IF;

    IF OLD.unfinished_count > 0 THEN
        RAISE EXCEPTION 'the partition has % unfinished runs', OLD.unfinished_count
            USING ERRCODE = 'foreign_key_violation';
    END IF;
    IF EXISTS (SELECT FROM tenantfair_partition WHERE scope_key = OLD.scope_key) THEN
        RAISE EXCEPTION 'a ring position goes only with its partition'
            USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    RETURN OLD;
END
$$;


-- From tenantfair/sql/serial/tenantfair_serial_run_changed.v1.sql
CREATE FUNCTION tenantfair_serial_run_changed()
    RETURNS trigger
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
    SET enable_bitmapscan=off
    SET enable_seqscan=off
    SET search_path=<schema>, pg_temp
AS $$
BEGIN
    IF TG_RELID <> 'tenantfair_run'::regclass::oid THEN
        RAISE EXCEPTION '% fires for tenantfair_run alone', TG_NAME USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    IF TG_OP = 'UPDATE'::text AND NEW.finished_at IS NULL THEN
        -- A retry, a signal and an interrupt all queue the run.
        IF OLD.finished_at IS NOT NULL OR NEW.key_held_since IS NULL AND NEW.status = 'running'::text THEN
            UPDATE tenantfair_run
            SET
                status = 'waiting', key_held_since = NULL, wake_at = NULL, tenant_admitted_at = NULL, poisoned_at = NULL,
                poison_reason = NULL
            WHERE id = NEW.id;
        END IF;
        IF OLD.finished_at IS NULL THEN
            RETURN NULL;
        END IF;
    ELSIF OLD.finished_at IS NOT NULL THEN
        RETURN NULL;
    -- A run that its worker has found expired is cancelled too, but has no start.
    ELSIF OLD.claim_token IS NOT NULL
        AND (TG_OP = 'DELETE'::text OR NEW.status = 'cancelled'::text AND NEW.started_at IS NOT NULL)
    THEN
        -- The task goes on for a while, so its lease goes on here.
        INSERT INTO tenantfair_handover (scope_key, serial_key, not_before, run_id, claim_token)
        VALUES (
            OLD.scope_key, OLD.serial_key, OLD.claimed_at + (statement_timestamp() - tenantfair_expired_before()),
            OLD.run_id, OLD.claim_token
        );
    END IF;
    INSERT INTO tenantfair_pending (scope_key, delta, due_at, serial_key)
    VALUES (OLD.scope_key, 0, 'infinity', OLD.serial_key);
    RETURN NULL;
END
$$;


-- From tenantfair/sql/pausing/tenantfair_aside.v1.sql
CREATE FUNCTION tenantfair_set_aside(p_run_id uuid, p_due_at timestamp with time zone, p_work_class text)
    RETURNS boolean
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY INVOKER
    SET enable_seqscan=off
    SET search_path=<schema>, pg_temp
AS $$
DECLARE
    v_scope text;
BEGIN
    UPDATE tenantfair_run
    SET
        wake_at = tenantfair_aside_at(task_path),
        paused_due_at = p_due_at,
        claim_token = NULL,
        claimed_at = NULL,
        claimed_by = NULL,
        tenant_admitted_at = NULL,
        claim_attempts = claim_attempts - 1,
        worker_ids = worker_ids - -1,
        started_at = CASE WHEN jsonb_array_length(worker_ids) > 1 THEN started_at END,
        last_attempted_at = CASE WHEN jsonb_array_length(worker_ids) > 1 THEN last_attempted_at END
    WHERE run_id = p_run_id AND claim_token IS NOT NULL AND (started_at >= expires_at) IS NOT TRUE
        -- The caller's snapshot is from before it had locked the policy.
        AND tenantfair_paused_tasks() ? task_path
    RETURNING scope_key INTO v_scope;
    -- The other classes were admitted, and charged, by an earlier claim.
    IF FOUND AND p_work_class = 'queued_ready' THEN
        PERFORM tenantfair_refund(v_scope);
    END IF;
    RETURN v_scope IS NOT NULL;
END
$$;


-- From tenantfair/sql/queues/tenantfair_sets.v1.sql
CREATE FUNCTION tenantfair_sets(p_request tenantfair_request, p_policy tenantfair_policy, p_lendable integer)
    RETURNS TABLE(name text,
        queues text[],
        key text,
        room integer,
        opens_at timestamp with time zone,
        is_scarce boolean)
    LANGUAGE plpgsql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
BEGIN
    RETURN QUERY
    SELECT
        own.name, turns.queues, named.key, allowed.room, allowed.opens_at,
        allowed.room <= p_lendable AND (
            allowed.room = allowed.cap - allowed.running
            OR own.limits ? 'rate_micros' AND NOT p_policy.queue_buckets ? own.name
            OR p_request.now < allowed.opens_at
                + (own.limits -> 'rate_micros')::bigint * interval '1 microsecond' * coalesce((own.limits -> 'burst')::integer, 1)
        ) IS TRUE
    FROM jsonb_each(p_policy.queue_limits || '{"": {}}') AS own (name, limits)
    CROSS JOIN tenantfair_turn_set(own.name, p_request.queues, p_policy) AS turns (queues)
    CROSS JOIN LATERAL (SELECT jsonb_build_array(false, turns.queues)::text) AS named (key)
    CROSS JOIN tenantfair_queue_allowance(own.name, p_policy, p_request.now, p_request.expired_before) AS allowed
    WHERE (own.name = '' OR own.name = ANY (p_request.queues)) IS NOT FALSE AND turns.queues IS DISTINCT FROM '{}'
    ORDER BY
        array_position(ARRAY (SELECT jsonb_array_elements_text(p_policy.queue_order)), named.key) NULLS FIRST,
        nullif(own.name, '') COLLATE "C";
END
$$;


-- From tenantfair/sql/moving/tenantfair_shipment_guard.v2.sql
CREATE FUNCTION tenantfair_shipment_guard()
    RETURNS trigger
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY INVOKER
    SET enable_seqscan=off
    SET search_path=<schema>, pg_temp
AS $$
BEGIN
    IF NEW.move_state ? 'batches' AND NEW.moved_to IS DISTINCT FROM OLD.moved_to THEN
        RAISE EXCEPTION 'a batch of the tenant is being handed over; reverse the move with a later version'
            USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    IF NEW.move_state #> '{batch,runs}' IS DISTINCT FROM OLD.move_state #> '{batch,runs}' THEN
        IF (
            SELECT bool_or(batch_id IS NOT NULL OR serial_key IS NOT NULL AND NOT NEW.move_state -> 'batch' ? 'has_keys')
            FROM tenantfair_run
            WHERE id = ANY (ARRAY (SELECT jsonb_array_elements_text(NEW.move_state #> '{batch,runs}')::bigint))
        ) THEN
            RAISE EXCEPTION 'this version cannot move the runs of a batch or of a serial key; they wait for a later one'
                USING ERRCODE = 'integrity_constraint_violation';
        END IF;
    END IF;
    RETURN NEW;
END
$$;


-- From tenantfair/sql/explain/tenantfair_explain.v2.sql
CREATE FUNCTION tenantfair_slots_used(p_run tenantfair_run,
        p_owner text,
        p_parent text,
        p_expired_before timestamp with time zone,
        p_limit bigint)
    RETURNS TABLE(used integer, idle integer)
    LANGUAGE plpgsql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
DECLARE
    v_tenants text[] := ARRAY[p_run.scope_key];
BEGIN
    IF p_owner = 'parent' THEN
        v_tenants := ARRAY (
            SELECT member.scope_key FROM tenantfair_holders(p_parent) AS member
            WHERE tenantfair_holds_slots(member.scope_key) LIMIT p_limit
        );
    END IF;
    RETURN QUERY
    SELECT
        cardinality(ARRAY (
            SELECT true FROM unnest(v_tenants) AS tenant (scope_key)
            CROSS JOIN LATERAL (SELECT * FROM tenantfair_admitted(tenant.scope_key) OFFSET 0) AS run
            WHERE p_owner <> 'queue' OR run.queue_name = p_run.queue_name
            LIMIT p_limit
        )),
        cardinality(ARRAY (
            SELECT true FROM unnest(v_tenants) AS tenant (scope_key)
            CROSS JOIN LATERAL (
                SELECT * FROM tenantfair_restartable(tenant.scope_key, 'infinity', p_expired_before) OFFSET 0
            ) AS run
            WHERE p_owner <> 'queue' OR run.queue_name = p_run.queue_name
            LIMIT p_limit
        ));
END
$$;


-- From tenantfair/sql/claim/tenantfair_admission.v2.sql
CREATE FUNCTION tenantfair_spend(p_tenant tenantfair_partition,
        p_policy tenantfair_policy,
        p_now timestamp with time zone,
        p_admitted bigint)
    RETURNS timestamp with time zone
    LANGUAGE plpgsql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
DECLARE
    c_token CONSTANT interval := coalesce(p_tenant.rate_micros, p_policy.rate_micros) * interval '1 microsecond';
BEGIN
    RETURN greatest(p_tenant.bucket_empty_at, p_now - coalesce(p_tenant.burst, p_policy.burst, 1) * c_token)
        + p_admitted * c_token;
END
$$;


-- From tenantfair/sql/queues/tenantfair_spend_queue.v1.sql
CREATE FUNCTION tenantfair_spend_queue(p_queue text,
        p_runs uuid[],
        p_policy tenantfair_policy,
        p_now timestamp with time zone)
    RETURNS jsonb
    LANGUAGE plpgsql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
DECLARE
    v_bucket tenantfair_partition;
BEGIN
    v_bucket.rate_micros := (p_policy.queue_limits -> p_queue -> 'rate_micros')::bigint;
    IF v_bucket.rate_micros IS NULL THEN
        RETURN p_policy.queue_buckets;
    END IF;
    v_bucket.burst := (p_policy.queue_limits -> p_queue -> 'burst')::integer;
    v_bucket.bucket_empty_at := (p_policy.queue_buckets ->> p_queue)::timestamptz;
    RETURN p_policy.queue_buckets || jsonb_build_object(p_queue, tenantfair_spend(v_bucket, NULL, p_now, (
        SELECT count(*) FILTER (
            WHERE claim_token IS NOT NULL AND (started_at >= expires_at) IS NOT TRUE AND NOT p_policy.paused_tasks ? task_path
        )
        FROM tenantfair_run WHERE run_id = ANY (p_runs)
    )));
END
$$;


-- From tenantfair/sql/batches/tenantfair_stage_due_at.v1.sql
CREATE FUNCTION tenantfair_stage_due_at(p_batch tenantfair_batch, p_runs jsonb, p_now timestamp with time zone)
    RETURNS timestamp with time zone
    LANGUAGE plpgsql STABLE PARALLEL UNSAFE SECURITY INVOKER
    SET enable_bitmapscan=off
    SET enable_seqscan=off
    SET jit=off
    SET plan_cache_mode=force_generic_plan
    SET search_path=<schema>, pg_temp
AS $$
DECLARE
    c_policy CONSTANT tenantfair_policy := (SELECT policy FROM tenantfair_policy AS policy WHERE id = 1);
    v_behind timestamptz;
    v_run    record;
BEGIN
    FOR v_run IN
        SELECT run.wake_at, run.batch_id
        FROM tenantfair_lanes(p_batch.scope_key) AS lane
        CROSS JOIN LATERAL (
            SELECT id, wake_at, batch_id FROM tenantfair_run
            WHERE scope_key = p_batch.scope_key AND queue_name = lane.queue_name AND priority = lane.priority
                AND wake_at >= p_batch.enqueued_at AND wake_at <= p_now AND pg_catalog.num_nulls(tenant_admitted_at) = 1
            ORDER BY wake_at, id
            LIMIT 100
        ) AS run
        -- Another queue's pause or limit leaves room for the stage, and would not explain a wait in the stage's queue.
        WHERE (
            c_policy.paused_queues ? lane.queue_name OR c_policy.queue_caps ? lane.queue_name
            OR c_policy.queue_limits ? lane.queue_name
        ) IS NOT TRUE
            OR lane.queue_name IN (SELECT given ->> 'queue_name'::text FROM jsonb_array_elements(p_runs) AS given)
        ORDER BY run.wake_at, run.id
        -- The runs of a stage share their due time, so the last one read stands for the rest of its stage.
        LIMIT 100
    LOOP
        IF (SELECT enqueued_at <= p_batch.enqueued_at FROM tenantfair_batch WHERE batch_id = v_run.batch_id) IS NOT TRUE THEN
            RETURN greatest(v_run.wake_at - interval '1 microsecond', v_behind);
        END IF;
        v_behind := v_run.wake_at;
    END LOOP;
    RETURN coalesce(v_behind, p_now);
END
$$;


-- From tenantfair/sql/runs/tenantfair_follow_up.v1.sql
CREATE FUNCTION tenantfair_starts_afresh(p_wake_at timestamp with time zone, p_state jsonb)
    RETURNS boolean
    LANGUAGE sql IMMUTABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
    SELECT p_wake_at IS NOT NULL AND p_state IS NULL
$$;


-- From tenantfair/sql/explain/tenantfair_explain.v2.sql
CREATE FUNCTION tenantfair_starts_before(p_scope text, p_now timestamp with time zone, p_queues text[], p_limit integer)
    RETURNS bigint
    LANGUAGE plpgsql STABLE PARALLEL UNSAFE SECURITY INVOKER
    SET enable_bitmapscan=off
    SET enable_hashjoin=off
    SET enable_memoize=off
    SET enable_mergejoin=off
    SET enable_seqscan=off
    SET jit=off
    SET plan_cache_mode=force_generic_plan
    SET search_path=<schema>, pg_temp
AS $$
DECLARE
    c_policy CONSTANT tenantfair_policy := (SELECT policy FROM tenantfair_policy AS policy WHERE policy.id = 1);
    c_cutoff CONSTANT timestamptz :=
        tenantfair_cutoff(c_policy.lease_recovery, p_now - make_interval(secs => c_policy.lease_seconds));
    c_active CONSTANT text[] := ARRAY (
        SELECT ring.scope_key FROM tenantfair_schedule AS ring WHERE ring.in_ring
        ORDER BY ring.ring_position LIMIT p_limit + 1
    );
    v_turn    record;
    v_owner   tenantfair_partition;
    v_members integer := 0;
    v_weights bigint;
BEGIN
    IF cardinality(c_active) > p_limit OR p_scope <> ALL (c_active) THEN
        RETURN NULL;
    END IF;
    SELECT * INTO v_turn FROM tenantfair_turn_of(p_scope);
    SELECT * INTO v_owner FROM tenantfair_partition WHERE scope_key = v_turn.scope_key;
    IF v_owner.group_key IS NOT NULL THEN
        v_members := array_position(ARRAY (
            SELECT active.name
            FROM unnest(c_active) AS active (name)
            CROSS JOIN LATERAL (SELECT part FROM tenantfair_partition AS part WHERE part.scope_key = active.name LIMIT 1) AS found
            WHERE (found.part).group_key = v_owner.scope_key
            ORDER BY tenantfair_member_turn(found.part, p_queues), active.name COLLATE "C"
        ), p_scope) - 1;
    END IF;

    -- The members before it can use up the group's slots, tokens or share.
    IF v_members > 0 AND (num_nonnulls(v_owner.max_active, v_owner.rate_micros) > 0 OR c_policy.share = 'slots')
        -- A borrower has no bound.
        OR c_policy.share = 'slots'
            AND tenantfair_running(v_owner.scope_key, ROW(p_now, c_cutoff, 1, 1, NULL, p_queues)) >= v_owner.weight
        -- The next claim may not reach the tenant's alarm.
        OR c_policy.scan_budget <= (
            SELECT count(*) FROM tenantfair_due_alarms(p_now, c_cutoff, c_policy.scan_budget)
            WHERE recheck_since IS NULL OR EXISTS (
                SELECT FROM tenantfair_alarm WHERE ring_position = v_turn.ring_position AND recheck_since IS NOT NULL
            )
        )
    THEN
        RETURN NULL;
    END IF;

    SELECT coalesce(sum((SELECT weight FROM tenantfair_partition WHERE scope_key = turn.scope_key)), 0) INTO v_weights
    FROM (
        SELECT DISTINCT (SELECT coalesce(group_key, scope_key) FROM tenantfair_partition WHERE scope_key = active.name)
        FROM unnest(c_active) AS active (name)
    ) AS turn (scope_key)
    WHERE turn.scope_key <> v_owner.scope_key OR v_members > 0;
    RETURN 8 * v_weights * (
        1 + v_members + (v_turn.ring_position > (tenantfair_load_cursor(c_policy, p_queues)).lap_end)::integer
    );
END
$$;


-- From tenantfair/sql/runs/tenantfair_take_key.v1.sql
CREATE FUNCTION tenantfair_take_key(p_run bigint)
    RETURNS boolean
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY INVOKER
    SET lock_timeout=50ms
    SET search_path=<schema>, pg_temp
AS $$
BEGIN
    -- A transaction waits in full only once, however many keys it has.
    IF current_setting('tenantfair.has_waited_for_key', true) = 'on' THEN
        SET LOCAL lock_timeout = '1ms';
    END IF;
    UPDATE tenantfair_run SET unique_key = debounce_key WHERE id = p_run AND finished_at IS NULL;
    RETURN true;
EXCEPTION
    WHEN unique_violation THEN
        RETURN false;
    WHEN lock_not_available OR deadlock_detected THEN
        PERFORM set_config('tenantfair.has_waited_for_key', 'on', true);
        RETURN false;
END
$$;


-- From tenantfair/sql/claim/tenantfair_tenant_candidates.v3.sql
CREATE FUNCTION tenantfair_tenant_candidates(p_tenant tenantfair_partition,
        p_partition tid,
        p_policy tenantfair_policy,
        p_request tenantfair_request,
        p_share integer,
        p_queued integer)
    RETURNS SETOF tenantfair_candidate
    LANGUAGE plpgsql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
BEGIN
    RETURN QUERY
    WITH queued AS (
        SELECT * FROM tenantfair_queued_candidates(p_tenant, p_partition, p_policy, p_request, p_queued)
    ),
    admitted AS NOT MATERIALIZED (
        SELECT * FROM tenantfair_restartable(p_tenant.scope_key, p_request.now, p_request.expired_before) AS run
        WHERE NOT p_tenant.paused AND NOT p_policy.paused_queues ? run.queue_name
            AND coalesce(run.queue_name = ANY (p_request.queues), NOT p_policy.queue_limits ? run.queue_name)
    ),
    candidate AS (
        SELECT
            run.id, run.version, run.work_class, run.eligible_at,
            run.claim_attempts >= p_request.max_attempts AS is_poison,
            NULL::integer AS room,
            row_number() OVER (ORDER BY run.eligible_at, run.id) AS place
        FROM (
            (SELECT * FROM admitted WHERE work_class = 'admitted_ready' ORDER BY eligible_at, id LIMIT p_share + 64)
            UNION ALL
            (SELECT * FROM admitted WHERE work_class = 'expired' ORDER BY eligible_at, id LIMIT p_share + 64)
        ) AS run
        UNION ALL
        SELECT id, version, work_class, eligible_at, is_poison, room, row_number() OVER () FROM queued
    )
    SELECT id, version, p_partition, work_class, eligible_at, is_poison, room
    FROM candidate
    ORDER BY
        p_request.demand > 1
            AND 1 = row_number() OVER (PARTITION BY work_class = 'expired' ORDER BY work_class = 'queued_ready', place)
            DESC,
        work_class = 'queued_ready',
        p_request.demand = 1 AND (work_class = 'expired') = (p_request.preference = 'expired') DESC NULLS LAST,
        is_poison AND work_class <> 'queued_ready' DESC,
        place
    LIMIT p_share + 8;
END
$$;


-- From tenantfair/sql/schema/tenantfair_run_unfinished.v1.sql
CREATE FUNCTION tenantfair_tenant_is_well_formed(p_tenant_id text)
    RETURNS boolean
    LANGUAGE sql IMMUTABLE PARALLEL SAFE SECURITY INVOKER
AS $$
    SELECT p_tenant_id IS NULL
        OR (
            octet_length(p_tenant_id) <= 255
            AND p_tenant_id IS NFC NORMALIZED
            AND p_tenant_id COLLATE "C"
                ~ '^(?!.*[\u0001-\u001f\u007f-\u009f])[^\u0020\u00a0\u1680\u2000-\u200a\u2028\u2029\u202f\u205f\u3000](.*[^\u0020\u00a0\u1680\u2000-\u200a\u2028\u2029\u202f\u205f\u3000])?$'
        )
$$;


-- From tenantfair/sql/parking/tenantfair_work.v2.sql
CREATE FUNCTION tenantfair_tenant_work(p_tenant tenantfair_partition,
        p_policy tenantfair_policy,
        p_now timestamp with time zone,
        p_expired_before timestamp with time zone)
    RETURNS TABLE(is_queued boolean,
        queue_name text,
        due_at timestamp with time zone,
        ready_at timestamp with time zone,
        reason text,
        claimed_at timestamp with time zone)
    LANGUAGE sql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
    SELECT
        true,
        lane.queue_name,
        lane.wake_at,
        CASE WHEN lane.room = 0 THEN 'infinity' ELSE greatest(lane.wake_at, own.opens_at) END,
        CASE
            WHEN own.reason = 'paused' OR p_policy.paused_queues ? lane.queue_name THEN 'paused'
            WHEN lane.room = 0 THEN 'at_cap'
            ELSE own.reason
        END,
        NULL::timestamptz
    FROM (SELECT * FROM tenantfair_admission(p_tenant, p_policy, p_now) OFFSET 0) AS own
    CROSS JOIN (
        SELECT lane.*, tenantfair_queue_room(p_tenant.scope_key, lane.queue_name, p_policy) AS room
        FROM tenantfair_lanes(p_tenant.scope_key) AS lane
        OFFSET 0
    ) AS lane
    UNION ALL
    SELECT
        false,
        run.queue_name,
        run.eligible_at,
        CASE WHEN p_tenant.paused OR p_policy.paused_queues ? run.queue_name THEN 'infinity' ELSE run.eligible_at END,
        CASE WHEN p_tenant.paused OR p_policy.paused_queues ? run.queue_name THEN 'paused' END,
        NULL
    FROM (
        SELECT run.queue_name, min(run.eligible_at) AS eligible_at
        FROM (
            -- The last row that is read stands for the unread ones, which may be due and in any queue.
            SELECT
                CASE WHEN row_number() OVER unsorted < 256 THEN run.queue_name END,
                CASE WHEN row_number() OVER unsorted < 256 THEN run.eligible_at ELSE least(run.eligible_at, p_now) END
            FROM tenantfair_restartable(p_tenant.scope_key, 'infinity', p_expired_before) AS run
            WINDOW unsorted AS (ROWS CURRENT ROW)
            LIMIT 256
        ) AS run (queue_name, eligible_at)
        GROUP BY run.queue_name, run.eligible_at > p_now
    ) AS run
    UNION ALL
    (
        SELECT false, NULL, NULL, NULL, NULL, run.claimed_at FROM tenantfair_run AS run
        WHERE run.scope_key = p_tenant.scope_key AND run.claim_token IS NOT NULL AND run.claimed_at >= p_expired_before
        ORDER BY run.claimed_at LIMIT 1
    )
$$;


-- From tenantfair/sql/claim/tenantfair_walk.v2.sql
CREATE FUNCTION tenantfair_trace_rows(p_plan tenantfair_plan,
        p_picked tenantfair_picked,
        p_denials text[],
        p_call tenantfair_claim_row)
    RETURNS SETOF tenantfair_claim_row
    LANGUAGE plpgsql IMMUTABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
DECLARE
    v_row tenantfair_claim_row;
BEGIN
    v_row.row_kind := 'inspection';
    v_row.call_token := p_call.call_token;
    v_row.transaction_id := p_call.transaction_id;
    v_row.demand := p_call.demand;
    v_row.cursor_after := p_call.cursor_after;
    FOR i IN 1..p_picked.visited LOOP
        v_row.visit_ordinal := p_call.inspections + i;
        v_row.ring_position := (p_plan.visits[i]).ring_position;
        v_row.scope_key := (p_plan.visits[i]).scope_key;
        v_row.cursor_before := v_row.cursor_after;
        v_row.cursor_after := CASE WHEN p_plan.is_loan THEN v_row.cursor_before ELSE v_row.ring_position END;
        v_row.disposition := coalesce(p_denials[i], 'grant');
        v_row.outcome_count := p_picked.granted[i];
        v_row.epoch_delta := least(p_picked.granted[i], 1);
        RETURN NEXT v_row;
    END LOOP;
END
$$;


-- From tenantfair/sql/schema/tenantfair_truncate_guard.v2.sql
CREATE FUNCTION tenantfair_truncate_guard()
    RETURNS trigger
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
    SET search_path=<schema>, pg_temp
AS $$
DECLARE
    -- A snapshot older than the locks does not show what others committed meanwhile; an empty file cannot lie.
    v_blind CONSTANT boolean := current_setting('transaction_isolation') <> 'read committed';
BEGIN
    IF TG_RELID NOT IN ('tenantfair_run'::regclass::oid, 'tenantfair_schedule'::regclass::oid) THEN
        RAISE EXCEPTION '% fires for tenantfair_run and tenantfair_schedule alone', TG_NAME
            USING ERRCODE = 'integrity_constraint_violation';
    END IF;

    IF TG_RELID = 'tenantfair_run'::regclass::oid THEN
        -- The runs this transaction noted are gone with the rest.
        DELETE FROM tenantfair_pending WHERE xid = pg_current_xact_id();
        PERFORM
            set_config('tenantfair.noted_scope_' || 'tenantfair_run'::regclass::oid::text, '', true),
            set_config('tenantfair.delta_since_' || 'tenantfair_run'::regclass::oid::text, '', true);
        IF EXISTS (SELECT FROM tenantfair_schedule WHERE in_ring)
            OR (v_blind AND pg_relation_size('tenantfair_schedule'::regclass) > 0)
        THEN
            RAISE EXCEPTION 'TRUNCATE of runs would leave their counts behind'
                USING
                    ERRCODE = 'integrity_constraint_violation',
                    HINT = 'DELETE the runs, or TRUNCATE all tables of tenantfair in one statement.';
        END IF;
        -- Not TRUNCATE, which fails if this statement has named the table too.
        DELETE FROM tenantfair_batch;
        RETURN NULL;
    END IF;

    IF EXISTS (SELECT FROM tenantfair_partition)
        OR EXISTS (SELECT FROM tenantfair_run WHERE finished_at IS NULL)
        OR (
            v_blind
            AND pg_relation_size('tenantfair_partition'::regclass) + pg_relation_size('tenantfair_run'::regclass) > 0
        )
    THEN
        RAISE EXCEPTION 'TRUNCATE of the ring would leave partitions or unfinished runs without it'
            USING
                ERRCODE = 'integrity_constraint_violation',
                HINT = 'TRUNCATE all tables of tenantfair in one statement.';
    END IF;
    RETURN NULL;
END
$$;


-- From tenantfair/sql/parking/tenantfair_work.v2.sql
CREATE FUNCTION tenantfair_turn_of(p_scope text)
    RETURNS TABLE(ring_position bigint, scope_key text)
    LANGUAGE sql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
    SELECT ring.ring_position, ring.scope_key FROM tenantfair_schedule AS ring
    WHERE ring.scope_key = (
        SELECT coalesce(part.group_key, part.scope_key) FROM tenantfair_partition AS part WHERE part.scope_key = p_scope
    )
    LIMIT 1
$$;


-- From tenantfair/sql/queues/tenantfair_turn_set.v1.sql
CREATE FUNCTION tenantfair_turn_set(p_queue text, p_queues text[], p_policy tenantfair_policy)
    RETURNS text[]
    LANGUAGE plpgsql IMMUTABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
DECLARE
    c_own CONSTANT text[] := tenantfair_queue_set(p_queue, p_queues, p_policy.queue_limits);
BEGIN
    RETURN CASE
        WHEN p_policy.share <> 'slots' OR c_own IS NULL OR c_own = '{}' OR NOT p_policy.queue_limits ?| p_queues THEN c_own
        WHEN p_queues IS NULL THEN ''::text || c_own
        ELSE c_own || ARRAY (SELECT E'\t' || name FROM unnest(p_queues) AS name)
    END;
END
$$;


-- From tenantfair/sql/parking/tenantfair_untidy_positions.v3.sql
CREATE FUNCTION tenantfair_untidy_positions()
    RETURNS bigint[]
    LANGUAGE plpgsql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
BEGIN
    RETURN ARRAY (
        SELECT ring.ring_position
        -- Writes nudge every queue, so theirs are the nudges that an empty set of queues sees.
        FROM tenantfair_ring(0, tenantfair_lap_end(), '{}') AS ring
        CROSS JOIN LATERAL (
            SELECT count(*) AS nudges, array_agg(DISTINCT scope_key) AS scopes
            FROM (
                SELECT scope_key FROM tenantfair_nudge
                WHERE era = ANY ((SELECT tenantfair_eras())::bigint[]) AND num_nulls(era) = 0 AND ring_position = ring.ring_position
                LIMIT 64
            ) AS nudge
        ) AS named
        WHERE named.nudges = 64 OR EXISTS (
            SELECT FROM unnest(named.scopes) AS tenant (scope_key)
            WHERE ring.ring_position <> (SELECT turn.ring_position FROM tenantfair_turn_of(tenant.scope_key) AS turn)
        )
    );
END
$$;


-- From tenantfair/sql/parking/tenantfair_roster.v1.sql
CREATE FUNCTION tenantfair_wake_members(p_parent tenantfair_partition,
        p_limit integer,
        p_policy tenantfair_policy,
        p_request tenantfair_request)
    RETURNS boolean
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY INVOKER
AS $$
DECLARE
    c_due CONSTANT text[] := ARRAY (
        SELECT timer.scope_key FROM (VALUES (false), (true)) AS kind (is_queued)
        CROSS JOIN LATERAL (
            SELECT scope_key FROM tenantfair_roster
            WHERE group_key = p_parent.scope_key AND is_queued = kind.is_queued AND line IS NULL AND ready_at <= p_request.now
            ORDER BY ready_at LIMIT p_limit
        ) AS timer
        UNION ALL
        (
            SELECT scope_key FROM tenantfair_roster
            WHERE group_key = p_parent.scope_key AND claimed_at < p_request.expired_before
            ORDER BY claimed_at LIMIT p_limit
        )
    );
    v_freed text[];
BEGIN
    IF p_parent.max_active IS NOT NULL OR p_policy.share = 'slots' THEN
        -- As far as tenantfair_group_admission and tenantfair_running read.
        v_freed := ARRAY (
            SELECT holder.scope_key
            FROM (
                SELECT scope_key FROM tenantfair_roster WHERE group_key = p_parent.scope_key AND holds_slots
                ORDER BY scope_key LIMIT greatest(p_parent.max_active, 256)::bigint + p_limit
            ) AS holder
            WHERE NOT tenantfair_holds_slots(holder.scope_key)
            LIMIT p_limit
        );
    END IF;
    -- The parent too: a write that overlapped the joining of its first member has not enlisted it.
    PERFORM tenantfair_refresh(p_parent.scope_key, c_due || v_freed || p_parent.scope_key, p_policy, p_request);
    RETURN cardinality(c_due) >= p_limit;
END
$$;


-- From tenantfair/sql/claim/tenantfair_walk.v3.sql
CREATE FUNCTION tenantfair_walk(p_request tenantfair_request,
        p_reserve integer,
        p_trace boolean,
        p_policy tenantfair_policy,
        p_policy_row tid,
        p_call tenantfair_claim_row)
    RETURNS SETOF tenantfair_claim_row
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY INVOKER
AS $$
DECLARE
    v_call    tenantfair_claim_row := p_call;
    v_cursor  tenantfair_cursor := tenantfair_load_cursor(p_policy, p_request.queues);
    v_demand  integer := least(p_request.demand, 256);
    v_grants  integer := 32;
    v_alarms  bigint[];
    v_plan    tenantfair_plan;
    v_picked  tenantfair_picked;
    v_ended   record;
    v_denials text[];
    v_untidy  bigint[];
    v_parked  boolean;
    v_lends   boolean := false;
    v_refused bigint[] := '{}';
    v_members text[];
    -- Whether there may be work that this call has not looked at.
    v_is_cut  boolean;
    v_timers  bigint;
    v_is_empty boolean;
    v_count   integer;
    v_done    boolean;
BEGIN
    -- For the triggers of a certificate: what this call was asked for, and which commits it is sure to see.
    v_done := set_config('tenantfair.claim', json_build_array(pg_current_snapshot(), p_request)::text, true) IS NULL;
    -- What tenantfair_pick_runs has kept from an earlier walk of this transaction is out of date.
    v_done := set_config('tenantfair.kept', '', true) IS NULL;
    v_call.laps_before := v_cursor.laps;
    v_call.cursor_before := v_cursor.ring_position;
    v_call.cursor_after := v_cursor.ring_position;
    -- step: take_alarms
    SELECT array_agg(ring_position), count(*) - count(recheck_since) INTO v_alarms, v_timers
    FROM tenantfair_due_alarms(p_request.now, p_request.expired_before, p_policy.scan_budget)
    WHERE NOT p_policy.paused;
    v_parked := v_alarms IS NOT NULL;
    -- Rechecks that are left over do not keep the call from lending.
    v_is_cut := v_timers >= p_policy.scan_budget;
    IF v_parked THEN
        PERFORM tenantfair_park(
            ARRAY (SELECT DISTINCT unnest(v_alarms)), p_policy, p_request.now, p_request.expired_before
        );
    END IF;

    v_call.disposition := CASE WHEN p_policy.paused THEN 'exhausted' END;
    WHILE v_call.disposition IS NULL LOOP
        -- step: plan
        IF v_plan.is_whole THEN
            -- Often the last plan's tenants are all parked now. One lookup shows that for less than the plans would cost.
            v_is_empty := tenantfair_next_nudged(0, 9223372036854775807, NULL, tenantfair_eras()) IS NULL;
        END IF;
        IF v_is_empty THEN
            -- Neither turns nor loans are left.
            v_plan := NULL;
            v_lends := true;
        ELSIF v_lends THEN
            v_plan := tenantfair_plan_loans(v_demand - p_reserve, v_grants, v_refused, p_request);
        ELSE
            -- Plan as many positions as the demand. After a visit without a grant, plan as many as the budget allows.
            v_count := least(CASE WHEN v_refused = '{}' THEN v_demand END, v_grants, p_policy.scan_budget - v_call.inspections);
            v_plan := tenantfair_plan_turns(v_cursor, v_demand, v_count, p_policy.share, p_request);
        END IF;

        v_done := v_plan.shares IS NULL;
        IF NOT v_done THEN
            -- step: pick
            v_picked := tenantfair_pick_runs(v_plan, v_demand, p_policy, p_request);
            v_count := coalesce(cardinality(v_picked.picks), 0);
            v_demand := v_demand - v_count;
            v_is_cut := v_is_cut OR ('cut_short' = ANY (v_picked.misses)) IS TRUE;
            IF v_picked.served IS NOT NULL THEN
                -- Read before the rows are updated and get other tids.
                v_members := ARRAY (SELECT scope_key FROM tenantfair_partition WHERE ctid = ANY (v_picked.served));
            END IF;
            IF v_count > 0 OR v_picked.served IS NOT NULL THEN
                -- step: lease
                RETURN QUERY SELECT * FROM tenantfair_lease_runs(
                    v_plan, v_picked, p_policy, p_request.now, p_request.queues, v_call
                );
            END IF;
            IF v_picked.served IS NOT NULL THEN
                PERFORM tenantfair_refresh(NULL, v_members, p_policy, p_request);
            END IF;
            v_ended := tenantfair_end_visits(v_plan, v_picked, v_demand = 0, p_policy, p_request);
            v_denials := v_ended.denials;
            IF p_trace THEN
                RETURN QUERY SELECT * FROM tenantfair_trace_rows(v_plan, v_picked, v_denials, v_call);
            END IF;
            IF NOT v_lends THEN
                v_cursor := tenantfair_advance(v_cursor, v_plan, v_picked, v_demand = 0);
            END IF;

            FOR i IN 1..v_picked.visited LOOP
                IF v_denials[i] IS NULL THEN
                    v_grants := v_grants - 1;
                ELSE
                    v_call.denials[v_denials[i]] := to_jsonb(coalesce(v_call.denials[v_denials[i]]::integer, 0) + 1);
                    v_refused := v_refused || (v_plan.visits[i]).ring_position;
                END IF;
            END LOOP;
            v_call.outcome_count := v_call.outcome_count + v_count;
            v_call.inspections := v_call.inspections + v_picked.visited;
            v_call.cursor_after := v_cursor.ring_position;
            v_done := v_plan.is_whole IS TRUE AND v_count = 0 AND v_ended.has_moved IS NOT TRUE;
        END IF;

        IF v_done AND NOT v_lends AND p_policy.share = 'slots' THEN
            v_untidy := tenantfair_untidy_positions();
            IF v_untidy <> '{}' THEN
                v_parked := true;
                v_done := NOT tenantfair_has_moved(
                    v_untidy, tenantfair_park(v_untidy, p_policy, p_request.now, p_request.expired_before)
                );
            END IF;
        END IF;

        IF v_demand = 0 THEN
            v_call.disposition := 'filled';
        ELSIF v_grants = 0 OR v_done AND v_is_cut
            OR NOT v_done AND NOT v_lends AND v_call.inspections >= p_policy.scan_budget
        THEN
            v_call.disposition := 'budget';
        ELSIF v_done AND NOT v_lends AND p_policy.share = 'slots' THEN
            -- No tenant below its share is waiting.
            v_lends := true;
        ELSIF v_done AND cardinality(v_alarms) - v_timers >= p_policy.scan_budget THEN
            v_call.disposition := 'budget';
        ELSIF v_done THEN
            v_call.disposition := 'exhausted';
            -- No tenant waits for this lap to end, so the next call may give it a new end.
            v_cursor.lap_end := NULL;
            v_call.eligible_at := tenantfair_next_alarm(p_request.now);
        END IF;
    END LOOP;

    IF v_call.outcome_count = 0 AND v_call.inspections >= p_policy.scan_budget THEN
        PERFORM tenantfair_drop_nudges(v_cursor.ring_position);
    END IF;
    IF v_timers >= p_policy.scan_budget THEN
        PERFORM tenantfair_drop_timers(p_request.now);
    END IF;
    IF v_call.inspections > 0 OR v_parked THEN
        -- step: save_cursor
        v_done := tenantfair_save_cursor(v_cursor, p_policy_row, p_request.now);
    END IF;
    v_call.laps_after := v_cursor.laps;
    RETURN NEXT v_call;
END
$$;


-- From tenantfair/sql/queues/tenantfair_walk_sets.v2.sql
CREATE FUNCTION tenantfair_walk_sets(p_request tenantfair_request,
        p_reserve integer,
        p_trace boolean,
        p_policy tenantfair_policy,
        p_call tenantfair_claim_row)
    RETURNS SETOF tenantfair_claim_row
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY INVOKER
AS $$
DECLARE
    c_rounds     CONSTANT integer := 8;
    v_left       integer := least(p_request.demand, 256);
    v_kept       integer := p_reserve;
    v_may_lend   boolean := p_policy.share = 'slots' AND NOT p_policy.paused;
    v_policy     tenantfair_policy := p_policy;
    v_request    tenantfair_request := p_request;
    v_call       tenantfair_claim_row := p_call;
    v_row        tenantfair_claim_row;
    v_set        record;
    v_limit      record;
    v_scarce     record;
    v_runs       uuid[];
    v_passed     bigint[];
    v_spent      jsonb := '{}';
    v_setting    text;
    v_has_more   boolean := false;
    v_has_parked boolean := false;
BEGIN
    SELECT 0, 0, 0, 0 INTO v_call.laps_before, v_call.cursor_before, v_call.laps_after, v_call.cursor_after;
    FOR v_round IN 0..c_rounds LOOP
        IF v_round > 0 THEN
            EXIT WHEN NOT v_may_lend OR v_left <= v_kept OR v_call.disposition IS NOT NULL;
            v_has_more := v_has_more OR v_round = c_rounds;
        END IF;
        IF v_round = 1 THEN
            v_has_parked := tenantfair_name_nudges(p_request, v_policy) OR v_has_parked;
            v_kept := v_kept + tenantfair_kept_for_tokens(v_left - v_kept, p_request, v_policy);
        END IF;

        FOR v_set IN
            SELECT own.name, own.key, own.is_scarce, step.*
            FROM tenantfair_sets(p_request, v_policy, v_left - v_kept) WITH ORDINALITY AS own
            JOIN LATERAL (
                -- A scarce limit is shared by starts. By slots, nearly all of it would go to the shortest runs. This walk
                -- has a cursor of its own, because borrowers must not lose their turns while only the reserve is free.
                SELECT 'limit', ARRAY[own.name], NULL::integer, NULL::bigint[], NULL::bigint[]
                WHERE v_round = 0 AND own.name <> '' AND p_policy.share = 'slots'
                UNION ALL
                SELECT 'turns', own.queues, NULL, NULL, NULL WHERE v_round = 0
                UNION ALL
                SELECT 'loans', own.queues, loans, takers, passed
                FROM tenantfair_divide_loans(v_left - v_kept, v_spent, p_request, v_policy)
                WHERE v_round > 0 AND set_name = own.name
            ) AS step (serves, queues, loans, takers, passed) ON true
            ORDER BY own.ordinality, step.serves = 'turns'
        LOOP
            IF v_round = 0 THEN
                SELECT v_call.laps_before + laps, v_call.cursor_before + ring_position
                INTO v_call.laps_before, v_call.cursor_before
                FROM tenantfair_load_cursor(p_policy, v_set.queues);
            END IF;
            CONTINUE WHEN v_left = 0 OR v_call.disposition IS NOT NULL OR p_policy.paused;
            CONTINUE WHEN v_set.serves = 'limit' AND NOT (v_set.is_scarce AND v_left > v_kept);
            v_request.queues := v_set.queues;
            v_request.demand := coalesce(v_set.loans, v_left);
            v_passed := v_set.passed;

            IF v_set.name <> '' THEN
                v_limit := tenantfair_queue_allowance(v_set.name, v_policy, p_request.now, p_request.expired_before);
                IF v_limit.room = 0 THEN
                    v_call.eligible_at := least(v_call.eligible_at, v_limit.opens_at);
                    CONTINUE;
                ELSIF current_setting('tenantfair.ahead', true) = 'true' THEN
                    -- Leases that wait for threads could start all at once, and so exceed the rate.
                    v_has_parked := true;
                    IF tenantfair_queue_has_work(v_set.name, v_policy, p_request) THEN
                        v_call.disposition := 'needs_threads';
                    END IF;
                    CONTINUE;
                ELSIF v_set.serves = 'limit' THEN
                    v_has_parked := tenantfair_name_nudges(p_request, v_policy) OR v_has_parked;
                    v_scarce := tenantfair_scarce_borrowers(v_set.name, v_left - v_kept, p_request, v_policy);
                    v_passed := v_scarce.passed;
                    v_request.demand := CASE WHEN v_scarce.has_rivals THEN 1 ELSE v_left - v_kept END;
                END IF;
                v_request.demand := least(v_request.demand, v_limit.room);
            END IF;

            v_runs := '{}';
            -- The tokens of a walk's leases are made from this one.
            p_call.call_token := gen_random_uuid();
            v_setting := set_config('tenantfair.passed', coalesce(v_passed::text, ''), true);
            v_policy.share := CASE v_set.serves WHEN 'limit' THEN 'starts' ELSE p_policy.share END;
            FOR v_row IN
                SELECT * FROM tenantfair_walk(
                    v_request, CASE v_set.serves WHEN 'loans' THEN 0 ELSE v_request.demand END, p_trace, v_policy,
                    (SELECT ctid FROM tenantfair_policy WHERE id >= 1 ORDER BY id DESC LIMIT 1), p_call
                )
            LOOP
                EXIT WHEN v_row.row_kind = 'call';
                v_row.call_token := v_call.call_token;
                v_row.visit_ordinal := v_row.visit_ordinal + v_call.inspections;
                v_runs := v_runs || v_row.run_id;
                -- Poison frees a slot, which the tenant may want in a set that has had its walk.
                v_has_more := v_has_more OR v_row.poisoned_at IS NOT NULL;
                RETURN NEXT v_row;
            END LOOP;
            v_policy.share := p_policy.share;
            IF v_set.queues IS NULL THEN
                -- This set's cursor is in the policy row, and its next walk must go on from there.
                SELECT scan_ring_position, scan_laps, scan_lap_end, scan_turn_used
                INTO v_policy.scan_ring_position, v_policy.scan_laps, v_policy.scan_lap_end, v_policy.scan_turn_used
                FROM tenantfair_policy WHERE id >= 1 ORDER BY id DESC LIMIT 1;
            END IF;

            IF v_row.disposition = 'budget' THEN
                v_has_more := true;
                -- A tenant below its share may still be waiting.
                v_may_lend := v_may_lend AND v_set.serves <> 'loans' AND v_row.inspections < least(32, p_policy.scan_budget);
            ELSIF v_row.disposition = 'exhausted' AND v_set.serves = 'loans' THEN
                v_spent[v_set.name] := coalesce(v_spent[v_set.name], '[]') || to_jsonb(v_set.takers);
            END IF;
            IF v_row.outcome_count > 0 AND v_call.outcome_count = 0 THEN
                v_policy.queue_order := (v_policy.queue_order - v_set.key) || to_jsonb(v_set.key);
            END IF;
            IF v_row.outcome_count > 0 AND v_set.name <> '' THEN
                v_policy.queue_buckets := tenantfair_spend_queue(v_set.name, v_runs, v_policy, p_request.now);
                v_limit := tenantfair_queue_allowance(v_set.name, v_policy, p_request.now, p_request.expired_before);
                v_has_more := v_has_more OR v_set.serves = 'turns' AND v_row.disposition = 'filled' AND v_limit.room > 0;
                v_call.eligible_at := least(v_call.eligible_at, CASE v_limit.room WHEN 0 THEN v_limit.opens_at END);
            END IF;
            v_left := v_left - v_row.outcome_count;
            v_call.outcome_count := v_call.outcome_count + v_row.outcome_count;
            v_call.inspections := v_call.inspections + v_row.inspections;
            v_call.laps_after := v_call.laps_after + v_row.laps_after - v_row.laps_before;
            v_call.cursor_after := v_call.cursor_after + v_row.cursor_after - v_row.cursor_before;
            v_call.denials := v_call.denials || (
                SELECT jsonb_object_agg(key, value::integer + coalesce(v_call.denials[key]::integer, 0))
                FROM jsonb_each(v_row.denials)
            );
        END LOOP;
        EXIT WHEN NOT FOUND;
    END LOOP;
    v_setting := set_config('tenantfair.passed', '', true);

    IF v_has_parked OR (v_policy.queue_order, v_policy.queue_buckets) <> (p_policy.queue_order, p_policy.queue_buckets) THEN
        UPDATE tenantfair_policy SET queue_order = v_policy.queue_order, queue_buckets = v_policy.queue_buckets
        WHERE ctid = (SELECT ctid FROM tenantfair_policy WHERE id >= 1 ORDER BY id DESC LIMIT 1);
    END IF;
    v_call.laps_after := v_call.laps_before + v_call.laps_after;
    v_call.cursor_after := v_call.cursor_before + v_call.cursor_after;
    v_call.disposition := coalesce(
        v_call.disposition, CASE WHEN v_left = 0 THEN 'filled' WHEN v_has_more THEN 'budget' ELSE 'exhausted' END
    );
    v_call.eligible_at := CASE v_call.disposition WHEN 'exhausted' THEN least(
        nullif(v_call.eligible_at, 'infinity'),
        tenantfair_next_alarm(p_request.now)
    ) END;
    RETURN NEXT v_call;
END
$$;


-- From tenantfair/sql/parking/tenantfair_work.v2.sql
CREATE FUNCTION tenantfair_work(p_scope text,
        p_policy tenantfair_policy,
        p_now timestamp with time zone,
        p_expired_before timestamp with time zone)
    RETURNS TABLE(is_queued boolean,
        queue_name text,
        due_at timestamp with time zone,
        ready_at timestamp with time zone,
        reason text,
        claimed_at timestamp with time zone)
    LANGUAGE sql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
    SELECT work.*
    FROM (SELECT part AS tenant FROM tenantfair_partition AS part WHERE part.scope_key = p_scope LIMIT 1) AS found
    CROSS JOIN LATERAL (
        SELECT * FROM (SELECT * FROM tenantfair_tenant_work(found.tenant, p_policy, p_now, p_expired_before) OFFSET 0) AS own
        WHERE (found.tenant).group_key IS NULL
        UNION ALL
        SELECT * FROM tenantfair_work_in_group(found.tenant, NULL, p_policy, p_now, p_expired_before)
        WHERE (found.tenant).group_key = p_scope
        OFFSET 0
    ) AS work
$$;


-- From tenantfair/sql/parking/tenantfair_work.v2.sql
CREATE FUNCTION tenantfair_work_in_group(p_parent tenantfair_partition,
        p_members text[],
        p_policy tenantfair_policy,
        p_now timestamp with time zone,
        p_expired_before timestamp with time zone)
    RETURNS TABLE(is_queued boolean,
        queue_name text,
        due_at timestamp with time zone,
        ready_at timestamp with time zone,
        reason text,
        claimed_at timestamp with time zone)
    LANGUAGE plpgsql STABLE PARALLEL UNSAFE SECURITY INVOKER
AS $$
DECLARE
    c_most     CONSTANT integer := 32;
    v_group    record := tenantfair_group_admission(p_parent, p_policy, p_now);
    v_is_large boolean := false;
BEGIN
    IF p_members IS NULL THEN
        p_members := tenantfair_listed(p_parent.scope_key, c_most + 1);
        v_is_large := cardinality(p_members) > c_most;
        p_members := CASE WHEN NOT v_is_large THEN array_remove(p_members, p_parent.scope_key) END || p_parent.scope_key;
    END IF;
    RETURN QUERY
    SELECT
        work.is_queued,
        work.queue_name,
        work.due_at,
        CASE WHEN limited.applies THEN greatest(work.ready_at, v_group.opens_at) ELSE work.ready_at END,
        CASE
            WHEN NOT limited.applies OR work.reason = 'paused' THEN work.reason
            WHEN v_group.reason = 'rate_limited' THEN coalesce(work.reason, v_group.reason)
            ELSE coalesce(v_group.reason, work.reason)
        END,
        work.claimed_at
    FROM (
        SELECT own.*
        FROM unnest(p_members) AS wanted (scope_key)
        CROSS JOIN LATERAL (
            SELECT member FROM tenantfair_partition AS member WHERE member.scope_key = wanted.scope_key LIMIT 1
        ) AS found
        CROSS JOIN LATERAL (
            SELECT * FROM tenantfair_tenant_work(found.member, p_policy, p_now, p_expired_before) OFFSET 0
        ) AS own
        WHERE (found.member).group_key = p_parent.scope_key
        UNION ALL
        SELECT * FROM (SELECT * FROM tenantfair_roster_work(p_parent.scope_key, p_now, p_expired_before) OFFSET 0) AS first
        WHERE v_is_large
    ) AS work
    CROSS JOIN LATERAL (SELECT work.is_queued OR p_parent.paused AND work.claimed_at IS NULL) AS limited (applies);
END
$$;


-- From tenantfair/sql/eras/tenantfair_writing_era.v1.sql
CREATE FUNCTION tenantfair_writing_era()
    RETURNS bigint
    LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER
    SET enable_seqscan=off
    SET search_path=<schema>, pg_temp
AS $$
DECLARE
    c_table CONSTANT oid := 'tenantfair_era'::regclass::oid;
    -- A long transaction keeps only its first era open. A rollback to a savepoint takes this back with the lock.
    c_held  CONSTANT text := 'tenantfair.era_' || c_table::text;
    v_era   bigint := nullif(current_setting(c_held, true), '')::bigint;
    v_after record;
BEGIN
    IF v_era IS NOT NULL THEN
        RETURN v_era;
    END IF;
    v_era := coalesce((SELECT newest FROM tenantfair_era ORDER BY newest DESC LIMIT 1), 1);
    -- step: hold_era
    IF NOT pg_try_advisory_xact_lock_shared(c_table::integer, (v_era % 2147483648)::integer) THEN
        RETURN 0;
    END IF;
    -- The era may have been closed before the lock. Without a new snapshot, only xmax shows that the row has changed.
    SELECT newest, xmax = '0'::xid AS is_unchanged INTO v_after FROM tenantfair_era ORDER BY newest DESC LIMIT 1;
    IF coalesce(v_after.newest, 1) = v_era
        AND (v_after.is_unchanged OR current_setting('transaction_isolation') = 'read committed')
    THEN
        RETURN set_config(c_held, v_era::text, true)::bigint;
    END IF;
    RETURN 0;
END
$$;


-- ROW of tenantfair_policy: {"id": 1, "rate": null, "burst": null, "share": "starts", "paused": false, "scan_laps": 0, "max_active": null, "queue_caps": {}, "queue_order": [], "rate_micros": null, "scan_budget": 32, "max_attempts": 5, "paused_tasks": [], "queue_limits": {}, "scan_lap_end": null, "lease_seconds": 60, "paused_queues": [], "queue_buckets": {}, "admission_mode": "legacy", "initialized_at": null, "lease_recovery": "automatic", "policy_version": 0, "reaper_enabled": false, "scan_fruitless": 0, "scan_turn_used": 0, "settings_digest": null, "queue_pause_ends": {}, "settings_history": null, "scan_ring_position": 0, "leases_spared_up_to": null, "reaper_dry_run_only": true, "configured_max_active": null, "configured_queue_limits": {}}
