-- Wait until all that has been committed so far is where this session's synchronous_commit wants it, as the commit
-- of a claim would have waited. A message that nobody reads is written to the log for that: a commit of nothing
-- waits for nothing. For the disk alone it needs no transaction id, so that another claim under way does not take
-- it for a change (decision 0015); only a commit waits for standbys.

SELECT CASE
    WHEN current_setting('synchronous_commit') = 'off' THEN NULL
    WHEN current_setting('synchronous_standby_names') = '' THEN pg_logical_emit_message(false, 'tenantfair', '', true)
    ELSE pg_logical_emit_message(true, 'tenantfair', '')
END
