-- When the next pause of a queue ends, or null.
CREATE OR REPLACE FUNCTION tenantfair_next_queue_resume()
    RETURNS timestamptz
    LANGUAGE sql
    STABLE
AS $tenantfair_next_queue_resume$
    SELECT min(pause.value::timestamptz) FROM tenantfair_policy, jsonb_each_text(queue_pause_ends) AS pause WHERE id = 1
$tenantfair_next_queue_resume$;
