-- Puts every member with unfinished runs on its group's roster. Claims then find out what each of them needs.
SELECT count(tenantfair_enlist(member.scope_key))
FROM tenantfair_partition AS member
JOIN tenantfair_schedule AS ring USING (scope_key)
WHERE member.group_key IS NOT NULL AND ring.in_ring;
