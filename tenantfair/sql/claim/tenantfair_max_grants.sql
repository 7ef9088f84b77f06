-- The numbers that several functions share. PostgreSQL replaces each call by its value when it plans a statement.

-- How many visits of one walk may get a grant.
CREATE OR REPLACE FUNCTION tenantfair_max_grants() RETURNS integer LANGUAGE sql IMMUTABLE
AS $tenantfair_max_grants$ SELECT 32 $tenantfair_max_grants$;

-- The greatest weight that a tenant can have.
CREATE OR REPLACE FUNCTION tenantfair_max_weight() RETURNS integer LANGUAGE sql IMMUTABLE
AS $tenantfair_max_weight$ SELECT 256 $tenantfair_max_weight$;

-- A lap ends this many positions after the highest one that existed when it began.
CREATE OR REPLACE FUNCTION tenantfair_lap_margin() RETURNS integer LANGUAGE sql IMMUTABLE
AS $tenantfair_lap_margin$ SELECT 32 $tenantfair_lap_margin$;

-- A position with this many nudges is parked even if it has more work.
CREATE OR REPLACE FUNCTION tenantfair_untidy_nudges() RETURNS integer LANGUAGE sql IMMUTABLE
AS $tenantfair_untidy_nudges$ SELECT 64 $tenantfair_untidy_nudges$;
