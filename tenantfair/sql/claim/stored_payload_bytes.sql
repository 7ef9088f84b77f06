-- The stored size of the largest payload of `run`, which may be compressed. It reads none of them.
greatest(
    pg_column_size(run.args), pg_column_size(run.kwargs), pg_column_size(run.state), pg_column_size(run.metadata),
    pg_column_size(run.pending_signals), pg_column_size(run.errors), pg_column_size(run.followed_end)
)
