-- Whether an idle worker of these queues (null: all) would claim now.
SELECT tenantfair_next_claim_at(statement_timestamp(), %(queues)s::text[]) <= statement_timestamp()
