-- The due and the running runs, from one snapshot. Between two, a run could end and pass its serial key to a
-- run that neither sees.
SELECT
    ARRAY (SELECT to_json(due) FROM ({{ wanted_due }}) AS due),
    ARRAY (
        SELECT json_build_array(queue_name, running, due, seen)
        FROM ({{ wanted_totals }}) AS total (queue_name, running, due, seen)
    )
