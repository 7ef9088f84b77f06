-- The columns of `payloads` until the budget is used up, and then nulls. claimed_payloads reads the rest.
CASE WHEN sum(pg_column_size(payloads)) OVER (ROWS UNBOUNDED PRECEDING) <= {{ payload_budget }} THEN payloads.args END AS args,
CASE WHEN sum(pg_column_size(payloads)) OVER (ROWS UNBOUNDED PRECEDING) <= {{ payload_budget }} THEN payloads.kwargs END AS kwargs,
CASE WHEN sum(pg_column_size(payloads)) OVER (ROWS UNBOUNDED PRECEDING) <= {{ payload_budget }} THEN payloads.state END AS state,
CASE WHEN sum(pg_column_size(payloads)) OVER (ROWS UNBOUNDED PRECEDING) <= {{ payload_budget }} THEN payloads.signals END AS signals,
CASE WHEN sum(pg_column_size(payloads)) OVER (ROWS UNBOUNDED PRECEDING) <= {{ payload_budget }} THEN payloads.errors END AS errors,
CASE WHEN sum(pg_column_size(payloads)) OVER (ROWS UNBOUNDED PRECEDING) <= {{ payload_budget }} THEN payloads.worker_ids END AS worker_ids,
CASE WHEN sum(pg_column_size(payloads)) OVER (ROWS UNBOUNDED PRECEDING) <= {{ payload_budget }} THEN payloads.trace_context END AS trace_context,
CASE WHEN sum(pg_column_size(payloads)) OVER (ROWS UNBOUNDED PRECEDING) <= {{ payload_budget }} THEN payloads.followed_end END AS followed_end,
CASE WHEN sum(pg_column_size(payloads)) OVER (ROWS UNBOUNDED PRECEDING) <= {{ payload_budget }} THEN payloads.metadata END AS metadata,
CASE WHEN sum(pg_column_size(payloads)) OVER (ROWS UNBOUNDED PRECEDING) <= {{ payload_budget }} THEN payloads.isolation END AS isolation
