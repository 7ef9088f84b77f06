SELECT transaction_timestamp()
