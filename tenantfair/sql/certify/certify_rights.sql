-- Whether this role may create and drop triggers on our tables, and create objects in their schema.
SELECT
    bool_and(pg_has_role(relation.relowner, 'USAGE')),
    bool_and(has_schema_privilege(relation.relnamespace, 'CREATE'))
FROM pg_class AS relation
WHERE relation.oid IN (
    to_regclass('tenantfair_run'),
    to_regclass('tenantfair_schedule'),
    to_regclass('tenantfair_partition'),
    to_regclass('tenantfair_policy'),
    to_regclass('tenantfair_nudge'),
    to_regclass('tenantfair_alarm'),
    to_regclass('tenantfair_cursor'),
    to_regclass('tenantfair_handover')
)
