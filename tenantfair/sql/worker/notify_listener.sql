-- Sends the notification with which a listener tests its connection.
SELECT pg_notify(%s::text, '')
