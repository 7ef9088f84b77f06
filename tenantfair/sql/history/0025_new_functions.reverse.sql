-- Written by `make sql`; do not edit.

DROP FUNCTION tenantfair_are_tidy;

DROP FUNCTION tenantfair_is_borrower;

DROP FUNCTION tenantfair_rank_loans;

DROP FUNCTION tenantfair_without_borrowers;
