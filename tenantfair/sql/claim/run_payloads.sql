-- The fields of the lease of `run` that can be large.
SELECT
    (run).args::text AS args,
    (run).kwargs::text AS kwargs,
    (run).state::text AS state,
    (run).pending_signals::text AS signals,
    (run).errors::text AS errors,
    (run).worker_ids::text AS worker_ids,
    (run).trace_context,
    (run).followed_end::text AS followed_end,
    (run).metadata::text AS metadata,
    {{ run_isolation }} AS isolation
