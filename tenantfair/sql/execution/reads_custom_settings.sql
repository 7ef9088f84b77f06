-- Whether the project's own objects in this database read a custom setting, such as app.tenant.
--
-- Such a setting is NULL in a new session, but '' once it has been set and reset. A name without a dot is
-- PostgreSQL's own, and one that is computed counts as custom.
--
-- Only expressions that call current_setting() are turned into text, because that is slow and locks their table.

WITH reader (pattern) AS (
    SELECT ':funcid (' || pg_catalog.string_agg(oid::text, '|') || ') '
    FROM pg_catalog.pg_proc
    WHERE proname = 'current_setting'
),
object (catalog, id, source) AS (
    SELECT tableoid, oid, pg_catalog.pg_get_expr(polqual, polrelid)
    FROM pg_catalog.pg_policy WHERE polqual::text ~ (TABLE reader)
    UNION ALL
    SELECT tableoid, oid, pg_catalog.pg_get_expr(polwithcheck, polrelid)
    FROM pg_catalog.pg_policy WHERE polwithcheck::text ~ (TABLE reader)
    UNION ALL
    SELECT tableoid, oid, pg_catalog.pg_get_expr(adbin, adrelid)
    FROM pg_catalog.pg_attrdef WHERE adbin::text ~ (TABLE reader)
    UNION ALL
    SELECT tableoid, oid, typdefault
    FROM pg_catalog.pg_type WHERE typdefault IS NOT NULL
    UNION ALL
    SELECT tableoid, oid, pg_catalog.pg_get_constraintdef(oid)
    FROM pg_catalog.pg_constraint WHERE conbin::text ~ (TABLE reader)
    UNION ALL
    SELECT tableoid, oid, pg_catalog.pg_get_triggerdef(oid)
    FROM pg_catalog.pg_trigger WHERE tgqual::text ~ (TABLE reader)
    UNION ALL
    -- Objects below 16384 come with PostgreSQL.
    SELECT 'pg_catalog.pg_class'::regclass, ev_class, pg_catalog.pg_get_ruledef(oid)
    FROM pg_catalog.pg_rewrite WHERE oid >= 16384 AND pg_catalog.concat(ev_qual, ev_action) ~ (TABLE reader)
    UNION ALL
    SELECT tableoid, oid, CASE
        WHEN pg_catalog.concat(prosqlbody, proargdefaults) ~ (TABLE reader) THEN pg_catalog.pg_get_functiondef(oid)
        ELSE prosrc
    END
    FROM pg_catalog.pg_proc WHERE oid >= 16384 AND proname NOT LIKE 'tenantfair\_%'
    -- Keeps the planner from moving the conditions below in front of those above.
    OFFSET 0
)
SELECT EXISTS (
    SELECT FROM object
    WHERE source ~* $$\mcurrent_setting"?\s*\((?!\s*'\w+'(::text)?\s*[,)]|\(*'tenantfair\.)|\mshow\s+"?\w+"?\."?\w$$
        AND NOT EXISTS (
            SELECT FROM pg_catalog.pg_depend WHERE classid = object.catalog AND objid = object.id AND deptype = 'e'
        )
)
