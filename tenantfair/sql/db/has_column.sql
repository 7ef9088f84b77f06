SELECT EXISTS (SELECT FROM pg_attribute WHERE attrelid = to_regclass(%(table)s::text) AND attname = %(column)s::name)
