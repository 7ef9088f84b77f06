-- For wanted_due: the partition `part`, with a burst that also holds the tokens of `ahead`.
jsonb_populate_record(part.stored, jsonb_build_object(
    'burst',
    coalesce((part.stored).burst, (policy.stored).burst, 1)
        + %(ahead)s::bigint / coalesce((part.stored).rate_micros, (policy.stored).rate_micros)
))
