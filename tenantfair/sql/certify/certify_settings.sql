-- Sets the given settings until the end of the transaction.
SELECT set_config(setting.name, setting.value, true)
FROM unnest(%(names)s::text[], %(values)s::text[]) AS setting (name, value)
