SELECT name FROM django_migrations WHERE app = 'tenantfair'
