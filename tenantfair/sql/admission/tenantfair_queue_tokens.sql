-- A tenant's rate in one queue. Its bucket is an entry of the partition's `queue_buckets`.

-- How many runs that rate lets the tenant admit. With p_ahead microseconds, the tokens of that time count too.
CREATE OR REPLACE FUNCTION tenantfair_queue_tokens(
    p_scope text, p_queue text, p_policy tenantfair_policy, p_now timestamptz, p_ahead bigint DEFAULT 0,
    OUT room integer, OUT opens_at timestamptz, OUT reason text
)
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_queue_tokens$
DECLARE
    c_bucket CONSTANT tenantfair_partition := tenantfair_queue_bucket(
        (SELECT part FROM tenantfair_partition AS part WHERE part.scope_key = p_scope), p_queue, p_policy
    );
BEGIN
    SELECT * INTO room, opens_at, reason
    FROM tenantfair_allowance(
        false, NULL::integer, c_bucket.rate_micros, (c_bucket.burst + p_ahead / c_bucket.rate_micros)::integer,
        c_bucket.bucket_empty_at, p_now + p_ahead * interval '1 microsecond'
    );
END
$tenantfair_queue_tokens$;

-- The tenant with its rate, burst and bucket in one queue in the place of its own. An override counts only while the
-- queue has an entry, and inherits what it leaves out.
CREATE OR REPLACE FUNCTION tenantfair_queue_bucket(p_tenant tenantfair_partition, p_queue text, p_policy tenantfair_policy)
    RETURNS tenantfair_partition
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_queue_bucket$
DECLARE
    c_rate CONSTANT jsonb := (p_policy.queue_rates -> p_queue) || coalesce(p_tenant.queue_rates -> p_queue, '{}');
BEGIN
    p_tenant.rate_micros := (c_rate -> 'rate_micros')::bigint;
    p_tenant.burst := coalesce((c_rate -> 'burst')::integer, 1);
    p_tenant.bucket_empty_at := (p_tenant.queue_buckets ->> p_queue)::timestamptz;
    RETURN p_tenant;
END
$tenantfair_queue_bucket$;

-- The tenant's `queue_buckets` after the admissions in p_admitted, which has a number for each queue with a rate.
CREATE OR REPLACE FUNCTION tenantfair_spend_in_queues(
    p_tenant tenantfair_partition, p_policy tenantfair_policy, p_now timestamptz, p_admitted jsonb
)
    RETURNS jsonb
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_spend_in_queues$
BEGIN
    RETURN coalesce(p_tenant.queue_buckets, '{}') || (
        SELECT jsonb_object_agg(key, tenantfair_spend(tenantfair_queue_bucket(p_tenant, key, p_policy), p_policy, p_now, value::bigint))
        FROM jsonb_each(p_admitted)
    );
END
$tenantfair_spend_in_queues$;

-- Whether a claim could use these rates by queue. Null stands for none. An override may leave the rate out.
CREATE OR REPLACE FUNCTION tenantfair_queue_rates_are_well_formed(p_rates jsonb, p_is_override boolean)
    RETURNS boolean
    LANGUAGE sql
    IMMUTABLE
AS $tenantfair_queue_rates_are_well_formed$
    SELECT p_rates IS NULL OR jsonb_typeof(p_rates) = 'object' AND NOT jsonb_path_exists(
        p_rates,
        'strict $.* ? (@.type() != "object")'::jsonpath
    ) AND NOT jsonb_path_exists(
        p_rates,
        'lax $.* ? (
            exists(@.rate) && !exists(@.rate_micros) || !exists(@.rate) && (exists(@.rate_micros) || $is_override == false)
            || exists(@.rate_micros ? (@.type() != "number" || @ < 1 || @ > 86400000000))
            || exists(@.burst ? (@.type() != "number" || @ < 1 || @ > 100000))
        )'::jsonpath,
        jsonb_build_object('is_override', p_is_override)
    )
$tenantfair_queue_rates_are_well_formed$;
