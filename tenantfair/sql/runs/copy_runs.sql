-- Inserts many runs in COPY's text format, with an empty field for NULL. `runs.enqueuing.creating` writes the lines.

COPY tenantfair_run (batch_id, batch_stage, {{ new_run_columns }})
FROM STDIN
WITH (NULL '')
