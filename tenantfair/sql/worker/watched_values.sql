-- What a running worker has to notice a change of: the policy's writer, lease and queues, and the applied migrations.
SELECT
    (SELECT settings_digest FROM tenantfair_policy WHERE id = 1),
    (SELECT lease_seconds FROM tenantfair_policy WHERE id = 1),
    (SELECT queue_limits FROM tenantfair_policy WHERE id = 1),
    ARRAY(SELECT name::text FROM django_migrations WHERE app = 'tenantfair' ORDER BY 1)
