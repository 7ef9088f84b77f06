-- Whether the open transaction has written nothing so far.

SELECT pg_current_xact_id_if_assigned() IS NULL
