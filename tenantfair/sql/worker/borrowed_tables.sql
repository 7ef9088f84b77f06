-- Returns those of the tables that a tenant's schema lacks, and that the present search path finds elsewhere.
-- It returns no row if the schema is missing. The parameters are the tables, and twice the schema.
-- to_regclass() asks the session's cache, so the number of schemas in the catalog does not matter.
SELECT ARRAY(
    SELECT name
    FROM unnest(%s::text[]) AS name
    WHERE CASE
        WHEN to_regclass(quote_ident(name)) IS NOT NULL
        THEN to_regclass(quote_ident(%s) || '.' || quote_ident(name)) IS NULL
    END
)
WHERE to_regnamespace(quote_ident(%s)) IS NOT NULL
