-- The database's clock, which Django converts as it does a column.
SELECT clock_timestamp()
