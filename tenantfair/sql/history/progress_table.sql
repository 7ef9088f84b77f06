-- A row is updated up to once a second, so the pages keep room for new versions.
ALTER TABLE tenantfair_progress SET (
    fillfactor = 50,
    autovacuum_vacuum_threshold = 1000,
    autovacuum_vacuum_scale_factor = 0,
    vacuum_truncate = off
);
