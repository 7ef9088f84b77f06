-- A claim without limited queues. It is `Call.run()` of tests/spec/model.py, and internals/claim.md describes it.
CREATE OR REPLACE FUNCTION tenantfair_run_call(p_call tenantfair_call)
    RETURNS tenantfair_call
    LANGUAGE plpgsql
AS $tenantfair_run_call$
BEGIN
    p_call := tenantfair_begin_walk(p_call, (p_call.request).queues, (p_call.request).demand);
    IF (p_call.policy).paused THEN
        p_call.disposition := 'exhausted';
        RETURN p_call;
    END IF;
    p_call := tenantfair_wake(p_call);
    p_call := tenantfair_take_turns(p_call);
    IF p_call.is_done AND p_call.may_lend THEN
        p_call := tenantfair_lend(p_call, p_call.reserve);
    END IF;
    p_call := tenantfair_end_walk(p_call);
    p_call.eligible_at := CASE p_call.disposition WHEN 'exhausted' THEN tenantfair_next_alarm((p_call.request).now) END;
    RETURN p_call;
END
$tenantfair_run_call$;

-- The state of one claim. Each step takes it, and returns it changed.
CREATE TYPE tenantfair_call AS (
    request         tenantfair_request,
    reserve         integer,             -- the part of the demand that is not lent
    policy          tenantfair_policy,
    policy_row      tid,
    token           uuid,
    snapshot        text,                -- taken before `borrowers` and the alarms were read
    may_lend        boolean,
    has_more_alarms boolean,             -- due alarms may be left
    is_tidy         boolean,             -- no position is untidy
    borrowers       tenantfair_visit[],  -- those read so far, with their partitions locked
    outcomes        tenantfair_outcome[],
    inspections     tenantfair_inspection[],
    disposition     text,
    eligible_at     timestamptz,
    -- The current walk. A call has one, unless it serves limited queues.
    walk            tenantfair_request,  -- the request, with this walk's queues and demand
    origin          tenantfair_cursor,   -- the cursor before the walk
    cursor          tenantfair_cursor,
    demand_left     integer,
    grants_left     integer,
    visits_left     integer,
    passed          bigint[],            -- positions that the walk must not serve
    refused         bigint[],            -- positions that had a visit without a grant
    spare_runs      jsonb,               -- see tenantfair_make_picks
    has_parked      boolean,
    is_cut          boolean,             -- there may be tenants or members that the walk has not seen
    has_read_all    boolean,             -- `borrowers` has all those on the walk, and is up to date
    is_done         boolean,             -- after turns: nobody waits for one; after loans: no budget stopped them
    -- Only with limited queues.
    queue_set       tenantfair_set,      -- that of the current walk
    has_changed     boolean,             -- a walk has visited or parked somebody
    has_more        boolean              -- another call may be granted more
);
