-- Fails while the disk is full. An UPDATE would not tell: it may find room in a page that exists already.

CREATE TEMPORARY TABLE tenantfair_disk_probe ON COMMIT DROP AS
SELECT generate_series(1, 10000) AS number
