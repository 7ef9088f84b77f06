"""Django's cache of content types is kept by schema only where the schemas have their own.

The connection here only has some attributes of django-tenants' one. `tests/install/projects` uses a real one.
"""

import pytest
from django.contrib.auth.models import User
from django.contrib.contenttypes.models import ContentType, ContentTypeManager
from django.db import connection, connections, models

from tenantfair.db import internals
from tenantfair.execution import leftovers

pytestmark = pytest.mark.django_db

APP = "django.contrib.contenttypes"
IDS = {"acme": 1001, "globex": 1002}


@pytest.fixture(autouse=True)
def with_schemas(settings, monkeypatch):
    settings.TENANT_APPS = [APP]
    for name, value in (("set_tenant", None), ("tenant", None), ("schema_name", "public")):
        monkeypatch.setattr(connections["default"], name, value, raising=False)
    with connection.cursor() as cursor:
        for schema, number in IDS.items():
            cursor.execute(f"CREATE SCHEMA {schema}")
            cursor.execute(f"CREATE TABLE {schema}.django_content_type (LIKE django_content_type)")
            cursor.execute(f"INSERT INTO {schema}.django_content_type VALUES ({number}, 'auth', 'user')")
    ContentType.objects.clear_cache()
    yield
    ContentType.objects.clear_cache()
    if is_patched():
        del ContentTypeManager._cache


def is_patched():
    return isinstance(vars(ContentTypeManager).get("_cache"), property)


def ids_of_user(manager=ContentType.objects):
    """Ask in each schema without clearing the cache in between, as threads do."""
    found = {}
    for schema in IDS:
        connection.cursor().execute(f"SET LOCAL search_path = {schema}, public")
        connection.schema_name = schema
        found[schema] = manager.get_for_model(User).pk
    return found


def test_each_schema_gets_its_own_ids_and_asks_for_them_once(django_assert_num_queries):
    with leftovers.watching():
        assert ids_of_user() == IDS
        with django_assert_num_queries(0):
            assert ContentType.objects.get_by_natural_key("auth", "user").pk == IDS["globex"]
        with pytest.raises(ContentType.DoesNotExist):
            ContentType.objects.get_for_id(IDS["acme"])


def test_a_copy_of_the_manager_from_before_the_worker_started_is_kept_apart_too():
    kept = ContentType.objects.db_manager("default")

    with leftovers.watching():
        assert ids_of_user(kept) == IDS


def test_a_copy_of_the_cache_can_be_put_back():
    with leftovers.watching():
        ids_of_user()
        saved = ContentType.objects._cache.copy()
        ContentType.objects.clear_cache()
        ContentType.objects._cache = saved

        assert ContentType.objects.get_for_model(User).pk == IDS["globex"]


def test_clearing_forgets_the_ids(django_assert_num_queries):
    with leftovers.watching():
        ids_of_user()
        ContentType.objects.clear_cache()

        with django_assert_num_queries(1):
            ContentType.objects.get_for_model(User)


@pytest.mark.parametrize(
    ("said", "expected"),
    [
        ({"TENANT_APPS": [f"{APP}.apps.ContentTypesConfig"]}, True),
        ({"TENANT_APPS": ["django.contrib.auth"]}, False),
        ({"HAS_MULTI_TYPE_TENANTS": True, "TENANT_TYPES": {"shop": {"APPS": [APP]}}}, True),
        ({"HAS_MULTI_TYPE_TENANTS": True, "TENANT_TYPES": {"public": {"APPS": [APP]}}}, False),
    ],
)
def test_the_cache_is_replaced_only_if_tenants_have_the_app(settings, said, expected):
    for name, value in said.items():
        setattr(settings, name, value)

    with leftovers.watching():
        assert is_patched() == expected


@pytest.mark.parametrize("holder", [ContentType.objects, ContentTypeManager], ids=["manager", "class"])
def test_a_cache_that_the_project_has_replaced_stays(monkeypatch, holder):
    own = type("OwnCache", (dict,), {})()
    monkeypatch.setattr(holder, "_cache", own, raising=False)

    with leftovers.watching():
        assert holder._cache is own


def test_the_cache_is_among_the_names_that_the_system_check_watches(monkeypatch):
    monkeypatch.setattr(ContentTypeManager, "__init__", models.Manager.__init__)

    with leftovers.watching():
        found = internals.describe_missing()

    assert ["ContentTypeManager._cache" in message for message in found] == [True]
