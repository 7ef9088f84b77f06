-- The state of a claim. The editable files explain the fields.

CREATE TYPE tenantfair_set AS (name text, queues text[], key text, room integer, opens_at timestamptz, is_scarce boolean);

CREATE TYPE tenantfair_outcome AS (
    run_id      uuid,
    visit       integer,
    ordinal     integer,
    work_class  text,
    eligible_at timestamptz,
    is_poison   boolean
);

CREATE TYPE tenantfair_inspection AS (
    visit_ordinal integer,
    ring_position bigint,
    scope_key     text,
    cursor_before bigint,
    cursor_after  bigint,
    disposition   text,
    outcome_count integer
);

CREATE TYPE tenantfair_call AS (
    request         tenantfair_request,
    reserve         integer,
    policy          tenantfair_policy,
    policy_row      tid,
    token           uuid,
    snapshot        text,
    may_lend        boolean,
    has_more_alarms boolean,
    is_tidy         boolean,
    borrowers       tenantfair_visit[],
    outcomes        tenantfair_outcome[],
    inspections     tenantfair_inspection[],
    disposition     text,
    eligible_at     timestamptz,
    walk            tenantfair_request,
    origin          tenantfair_cursor,
    cursor          tenantfair_cursor,
    demand_left     integer,
    grants_left     integer,
    visits_left     integer,
    passed          bigint[],
    refused         bigint[],
    spare_runs      jsonb,
    has_parked      boolean,
    is_cut          boolean,
    has_read_all    boolean,
    is_done         boolean,
    queue_set       tenantfair_set,
    has_changed     boolean,
    has_more        boolean
);
