"""A TENANT_MODEL that cannot name tenants is a system check."""

import pytest

from tenantfair.checks import check_settings, check_tenant_model


@pytest.mark.parametrize(
    ("value", "check_id", "words"),
    [
        (None, None, ""),
        ("auth.User", None, ""),
        ("auth.user.pk", None, ""),
        ("auth.User.username", None, ""),
        (7, "E001", "must be text"),
        ("User", "E001", "must be text"),
        ("auth.models.User.username", "E001", "must be text"),
        ("crm.User", "E012", "crm"),
        ("auth.Firm", "E012", "Firm"),
        ("auth.User.slug", "E012", "slug"),
        ("auth.User.email", "E012", "is not unique"),
        ("auth.Permission.codename", "E012", "is not unique"),
        ("auth.User.groups", "E012", "is not a column"),
        ("auth.User.logentry", "E012", "is not a column"),
        ("tenantfair.ActivityBucket", "E012", "is not a column"),
    ],
)
def test_the_setting_names_a_model_and_a_unique_column(settings, value, check_id, words):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "TENANT_MODEL": value}

    found = [*check_settings(None), *check_tenant_model(None)]

    assert [(each.id, words in each.msg) for each in found] == [(f"tenantfair.{check_id}", True)] * bool(
        check_id
    )
