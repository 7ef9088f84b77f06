-- Changes settings until the transaction ends, and returns the value that each had.
SELECT name, current_setting(name), set_config(name, value, true)
FROM unnest(%(names)s::text[], %(values)s::text[]) AS setting (name, value)
