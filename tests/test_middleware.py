"""A view enqueues for the user whom it sees, also if it authenticates that user itself."""

from contextlib import suppress
from functools import partial
from unittest.mock import Mock

import pytest
from asgiref.sync import async_to_sync, sync_to_async
from django.contrib.auth import alogin, alogout, login, logout
from django.contrib.auth.models import AnonymousUser, User
from django.core.exceptions import PermissionDenied
from django.http import Http404, JsonResponse
from django.test import AsyncClient, Client
from django.urls import path
from django.utils.functional import SimpleLazyObject
from ninja import NinjaAPI
from ninja.security import HttpBearer
from rest_framework.authentication import SessionAuthentication, TokenAuthentication
from rest_framework.decorators import api_view, authentication_classes
from rest_framework.exceptions import AuthenticationFailed

from tenantfair import InvalidTask, frameworks, runs
from tenantfair.backend import TenantFairBackend
from tenantfair.contrib.celery.results import write_notes
from tenantfair.middleware import TenantMiddleware
from tenantfair.models import Run
from tenantfair.tenants import current_tenant, tenant
from tests.contrib.celery.project import note
from tests.support.tasks import echo

pytestmark = pytest.mark.django_db(transaction=True)

asked = []


def account_of(request):
    asked.append(current_tenant())
    if isinstance(key := getattr(request, "auth", None), dict):
        return key["account"]
    return User.objects.get(pk=request.user.pk).last_name or None if request.user.is_authenticated else None


class Token(TokenAuthentication):
    keyword = "Bearer"

    def authenticate_credentials(self, key):
        return User.objects.get(username=key), key


class Bearer(HttpBearer):
    def authenticate(self, request, token):
        return User.objects.get(username=token)


class AsyncBearer(HttpBearer):
    async def authenticate(self, request, token):
        return await User.objects.aget(username=token)


def enqueue(request):
    echo.enqueue()
    with tenant("chosen"):
        assert current_tenant() == "chosen"
    return JsonResponse({"tenant": current_tenant()})


async def enqueue_async(request):
    await echo.aenqueue()
    return {"tenant": current_tenant()}


async def read_first(request):
    return {"tenant": current_tenant(), "id": (await echo.aenqueue()).id}


def sign_out(request):
    logout(request)
    return enqueue(request)


def sign_in(request):
    login(request, User.objects.get(username="owner"))
    return enqueue(request)


async def sign_in_async(request):
    await alogin(request, await User.objects.aget(username="owner"))
    return JsonResponse(await enqueue_async(request))


def sign_in_and_out(request):
    login(request, User.objects.get(username="owner"))
    return sign_out(request)


async def sign_out_async(request):
    await alogout(request)
    return await enqueue_async(request)


def sign_up(request):
    login(request, User.objects.create(username="new"))
    echo.using(tenant="globex").enqueue()
    return JsonResponse({})


api = NinjaAPI()
api.get("/sync", auth=Bearer())(enqueue)
api.get("/key", auth=lambda request: {"account": "acme"})(enqueue)
api.get("/async", auth=AsyncBearer())(enqueue_async)
api.get("/read-first", auth=AsyncBearer())(read_first)
api.get("/sign-out", auth=AsyncBearer())(sign_out_async)
urlpatterns = [
    path("rest-sign-out", api_view()(authentication_classes([Token])(sign_out))),
    path("sign-in-and-out", sign_in_and_out),
    path("rest", api_view()(authentication_classes([Token, SessionAuthentication])(enqueue))),
    path("ninja/", api.urls),
    path("sign-out", sign_out),
    path("sign-in", sign_in),
    path("sign-in-async", sign_in_async),
    path("sign-up", sign_up),
    path("plain", enqueue),
]


@pytest.fixture(params=[Client, AsyncClient])
def get(request, settings):
    settings.ROOT_URLCONF = __name__
    settings.MIDDLEWARE = [*settings.MIDDLEWARE, "tenantfair.middleware.TenantMiddleware"]
    settings.TENANTFAIR = settings.TENANTFAIR | {"TENANT_FROM_REQUEST": f"{__name__}.account_of"}
    for name, account in {"owner": "acme", "support": "globex", "lone": "", "odd": " x"}.items():
        User.objects.create(username=name, last_name=account)
    asked.clear()

    def get(url, token=None, session=None):
        client = request.param()
        if session:
            client.force_login(User.objects.get(username=session))
        send = client.get if request.param is Client else async_to_sync(client.get)
        return send(url, headers={"Authorization": f"Bearer {token}"} if token else {})

    return get


@pytest.mark.parametrize("session", [None, "support"])
@pytest.mark.parametrize("url", ["/rest", "/ninja/sync", "/ninja/key", "/ninja/async", "/ninja/read-first"])
def test_the_token_decides(get, url, session):
    assert get(url, "owner", session).json()["tenant"] == Run.objects.get().tenant_id == "acme"


@pytest.mark.parametrize(
    ("url", "token", "calls"), [("/rest", None, 1), ("/rest", "owner", 2), ("/sign-out", None, 1)]
)
def test_the_function_is_asked_once_for_each_user(get, url, token, calls):
    assert get(url, token, "owner").json() == {"tenant": "acme"}
    assert asked == [None] * calls


def test_a_user_without_a_tenant_does_not_get_that_of_the_session(get):
    with pytest.raises(InvalidTask):
        get("/rest", "lone", "support")


@pytest.mark.parametrize("url", ["/rest", "/ninja/async"])
@pytest.mark.parametrize(("token", "session"), [("odd", None), ("owner", "odd")])
def test_an_invalid_id_is_a_bad_request(get, url, token, session):
    assert get(url, token, session).status_code == 400
    assert not Run.objects.exists()


@pytest.fixture
def tenants_seen(rf, settings):
    """Return what a view reads twice after it has set the credentials, given the function's answers."""
    settings.TENANTFAIR = settings.TENANTFAIR | {"TENANT_FROM_REQUEST": f"{__name__}.account_of"}

    def seen(answers, first_user, user, auth=None):
        def view(request):
            request.user, request.auth = user, auth
            return [current_tenant(), current_tenant()]

        middleware, request = TenantMiddleware(view), rf.get("/")
        middleware.tenant_of, request.user = Mock(side_effect=answers), first_user
        return middleware(request)

    return seen


@pytest.mark.parametrize("failure", [None, User.DoesNotExist, AttributeError, AuthenticationFailed])
def test_a_user_keeps_their_own_first_answer_after_the_views_writes(tenants_seen, failure):
    assert tenants_seen(["acme", *[failure] * 4], User(pk=1), User(pk=1), "token") == ["acme"] * 2


def test_a_visitors_answer_does_not_apply_even_if_the_function_now_fails_for_everyone(tenants_seen):
    assert tenants_seen(["acme", None, None], AnonymousUser(), User(pk=1), "token") == [None] * 2


def test_a_refused_token_does_not_get_the_tenant_of_its_users_session(tenants_seen):
    assert tenants_seen(["acme", None, "acme"], User(pk=1), User(pk=1), "token") == [None] * 2


@pytest.mark.parametrize("failure", [None, User.DoesNotExist])
@pytest.mark.parametrize(("user", "auth"), [(User(pk=2), None), (None, User(pk=2)), (None, {"key": 1})])
def test_another_users_answer_never_applies(tenants_seen, failure, user, auth):
    first_user = User(pk=1)
    assert tenants_seen(["acme", failure, failure], first_user, user or first_user, auth) == [None] * 2


def test_a_sign_up_gets_its_tenant_once_that_exists(tenants_seen):
    assert tenants_seen([None, User.DoesNotExist, "acme"], AnonymousUser(), User(pk=1)) == [None, "acme"]


@pytest.mark.parametrize("first", [None, "named by a header"])
@pytest.mark.parametrize("auth", [None, "token"])
def test_the_function_can_refuse_the_views_user(tenants_seen, first, auth):
    with pytest.raises(PermissionDenied):
        tenants_seen([first, PermissionDenied, first], AnonymousUser(), User(pk=1), auth)


def test_a_lazy_user_is_loaded_with_the_first_answer(tenants_seen):
    user = SimpleLazyObject(lambda: User(pk=1) if current_tenant() == "acme" else AnonymousUser())
    tenants_seen(["acme", "acme"], AnonymousUser(), user)
    assert user.is_authenticated


def test_the_function_can_refuse_a_credential_that_the_request_lacked_at_first(tenants_seen):
    def by_header(request):
        if hasattr(request, "auth") and request.auth["account"] != "globex":
            raise PermissionDenied
        return "globex"

    with pytest.raises(PermissionDenied):
        tenants_seen(by_header, AnonymousUser(), AnonymousUser(), {"account": "acme"})


class NoMember(Exception):
    pass


@pytest.fixture(params=[None, User.DoesNotExist, NoMember, PermissionDenied, Http404, AuthenticationFailed])
def refusal(request, monkeypatch):
    """Serve the site of globex to visitors and to its members. Return the error that others get."""

    def members_only(http):
        # Through the session, so that the lazy user is not loaded before `login()`.
        has_session = "_auth_user_id" in http.session
        auth = getattr(http, "auth", None)
        if not (has_session or isinstance(auth, dict) or (auth and http.user.is_authenticated)):
            return "globex"
        if own_account(http) == "globex":
            return "globex"
        if request.param:
            raise request.param
        return None

    own_account = account_of
    monkeypatch.setitem(globals(), "account_of", members_only)
    return request.param or InvalidTask


SIGNING_OUT = ["/rest-sign-out", "/ninja/sign-out", "/sign-in-and-out"]
IN_THE_VIEW = [
    *SIGNING_OUT,
    "/rest",
    "/ninja/sync",
    "/ninja/key",
    "/ninja/async",
    "/ninja/read-first",
    "/sign-in",
    "/sign-in-async",
]


def test_a_refused_user_enqueues_nothing_however_they_sign_in(get, refusal):
    attempts = [(url, "owner", session) for url in IN_THE_VIEW for session in (None, "support")]
    for attempt in [*attempts, ("/plain", None, "owner"), ("/rest", None, "owner")]:
        with suppress(refusal, InvalidTask):
            assert get(*attempt).status_code in (401, 403, 404), attempt
        assert not Run.objects.exists(), attempt

    assert get("/plain").json() == get("/rest", "support").json() == {"tenant": "globex"}


def test_a_sign_up_can_name_its_tenant(get, refusal):
    assert (get("/sign-up").status_code, Run.objects.get().tenant_id) == (200, "globex")


@pytest.mark.parametrize("url", SIGNING_OUT)
def test_a_user_who_signs_out_keeps_their_own_tenant(get, url):
    for session in (None, "owner", "support"):
        assert get(url, "owner", session).json() == {"tenant": "acme"}


@pytest.mark.parametrize("refusal", [None], indirect=True)
def test_a_middleware_that_is_listed_twice_refuses_too(get, refusal, settings):
    settings.MIDDLEWARE = [*settings.MIDDLEWARE, settings.MIDDLEWARE[-1]]
    with pytest.raises(refusal):
        get("/rest", "owner")


def test_a_second_listing_without_an_answer_keeps_that_of_the_first(get, settings, monkeypatch):
    settings.MIDDLEWARE = [*settings.MIDDLEWARE, settings.MIDDLEWARE[-1]]
    monkeypatch.setitem(globals(), "account_of", Mock(side_effect=["globex", None]))

    assert get("/plain").json() == {"tenant": "globex"}


def globex(*_):
    return "globex"


class OwnBackend(TenantFairBackend):
    def default_tenant(self):
        return "globex"


@pytest.fixture(params=["backend", "own backend", "runs", "Celery's sender", "Celery's TENANT"])
def other_source(request, settings, monkeypatch):
    """Let the views enqueue where another source names globex. A visitor has no tenant."""
    celery = {"APP": "tests.contrib.celery.project.app"}
    if request.param == "Celery's TENANT":
        celery["TENANT"] = f"{__name__}.globex"
    elif request.param == "own backend":
        settings.TASKS = {"default": {"BACKEND": f"{__name__}.OwnBackend"}}
    else:
        settings.TASKS = {"default": settings.TASKS["default"] | {"OPTIONS": {"tenant": globex}}}
    settings.TENANTFAIR = settings.TENANTFAIR | {"CELERY": celery}
    frameworks.enabled()["celery"].ready()
    if "backend" not in request.param:
        send = partial(runs.enqueue, echo) if request.param == "runs" else note.delay
        stand_in = Mock(enqueue=send, aenqueue=sync_to_async(send), using=echo.using)
        monkeypatch.setitem(globals(), "echo", stand_in)


def checking(error):
    """Return a function that has no answer for visitors and for globex's members, and refuses all others."""

    def check(request):
        auth = getattr(request, "auth", None)
        is_known = "_auth_user_id" in request.session or auth is not None
        if is_known and (isinstance(auth, dict) or getattr(request.user, "last_name", "") != "globex"):
            raise error

    return check


@pytest.mark.parametrize("error", [User.DoesNotExist, PermissionDenied])
def test_no_other_source_gives_a_refused_user_a_tenant(get, other_source, monkeypatch, error):
    monkeypatch.setitem(globals(), "account_of", checking(error))
    for url in IN_THE_VIEW:
        with suppress(User.DoesNotExist):
            assert get(url, "owner").status_code == 403, url
        assert not Run.objects.exists(), url

    for allowed in [("/plain",), ("/rest", "support"), ("/rest-sign-out", "support"), ("/sign-up",)]:
        assert get(*allowed).status_code == 200
    assert list(Run.objects.values_list("tenant_id", flat=True)) == ["globex"] * 4


@pytest.fixture
def in_view(rf, settings):
    """Return a function that calls `action` in a view, which has signed `user` in."""
    settings.TENANTFAIR = settings.TENANTFAIR | {"TENANT_FROM_REQUEST": f"{__name__}.account_of"}

    def call(action, answers, user=None):
        def view(request):
            request.user = user or User(pk=1)
            return action()

        middleware, request = TenantMiddleware(view), rf.get("/")
        middleware.tenant_of, request.user = Mock(side_effect=answers), AnonymousUser()
        return middleware(request)

    return call


def test_a_refusal_ends_when_the_function_answers(in_view, other_source):
    def sign_up():
        assert current_tenant() is None
        echo.enqueue()

    in_view(sign_up, [None, User.DoesNotExist, None])

    assert Run.objects.get().tenant_id == "globex"


@pytest.mark.parametrize("other_source", ["Celery's sender"], indirect=True)
def test_a_refused_users_view_can_still_store_a_result(in_view, other_source):
    in_view(partial(write_notes, ["id"], {"status": "REVOKED"}), [None, User.DoesNotExist])

    assert Run.objects.get().status == "completed"


@pytest.mark.parametrize("other_source", ["backend", "runs", "Celery's TENANT"], indirect=True)
def test_a_refused_users_view_can_still_choose_a_tenant_or_none(in_view, other_source):
    def choose():
        assert current_tenant() is None
        with tenant("chosen"):
            echo.enqueue()
        echo.using(tenant=runs.TENANTLESS).enqueue()

    in_view(choose, [None, User.DoesNotExist])

    assert [run.tenant_id for run in Run.objects.order_by("pk")] == ["chosen", None]
