-- A parent's group_key is its own key, so this says both that a parent exists and that it has no parent itself.
ALTER TABLE tenantfair_partition
    DROP CONSTRAINT IF EXISTS tenantfair_partition_parent,
    ADD CONSTRAINT tenantfair_partition_parent FOREIGN KEY (group_key, group_key)
        REFERENCES tenantfair_partition (scope_key, group_key) DEFERRABLE INITIALLY DEFERRED;
