-- Whether tenantfair_certify records. It puts its triggers on the cursor table last.
SELECT EXISTS (
    SELECT FROM pg_trigger
    WHERE tgrelid = 'tenantfair_cursor'::regclass AND starts_with(tgname, 'tenantfair_certify_')
)
