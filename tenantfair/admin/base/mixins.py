"""The base classes of all pages: bounded lists, missing and hidden rows, actions and guarded forms."""

from __future__ import annotations

from contextlib import nullcontext, suppress
from dataclasses import replace
from functools import partial, wraps
from typing import Any, ClassVar, Final

from django import forms
from django.contrib import admin, messages
from django.contrib.admin.helpers import ACTION_CHECKBOX_NAME
from django.contrib.admin.utils import unquote
from django.contrib.admin.views.main import PAGE_VAR
from django.contrib.admin.widgets import url_params_from_lookup_dict
from django.contrib.auth import get_permission_codename
from django.core import checks
from django.core.exceptions import PermissionDenied
from django.db import connections, transaction
from django.db.models import Model, QuerySet
from django.http import (
    Http404,
    HttpRequest,
    HttpResponse,
    HttpResponseForbidden,
    HttpResponseRedirect,
    QueryDict,
)
from django.template.response import TemplateResponse
from django.urls import URLPattern, path
from django.utils.text import get_text_list
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy, ngettext
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_http_methods

from tenantfair import runs
from tenantfair.admin.base import names
from tenantfair.admin.base.access import Access, acting_user, unless_denied
from tenantfair.admin.base.counts import BoundedPaginator, count_up_to
from tenantfair.admin.base.databases import (
    PRESERVED_VAR,
    DatabaseAdminMixin,
    M,
    ModelAdmin,
    View,
    current_alias,
    qualified_id,
    url_name,
)
from tenantfair.admin.base.links import Links
from tenantfair.admin.base.markup import link, task_name
from tenantfair.admin.base.pauses import pause_notes, pause_of
from tenantfair.admin.base.tenancy import TenancyMixin, has_tenants, page_context
from tenantfair.admin.base.theme import STYLE_SHEETS
from tenantfair.admin.base.versions import forbid_restoring
from tenantfair.checks.hints import HINTS
from tenantfair.core.display import quoted
from tenantfair.exceptions import InvalidOption, InvalidTenant, RunBusy, RunNotFound, StaleVersion
from tenantfair.models import AuditEntry, Batch, Partition, PeriodicTask, Policy, Run
from tenantfair.monitoring import pacing
from tenantfair.policy.similar import similar_tenants
from tenantfair.runs import Explanation
from tenantfair.runs.explanation import without_server_wait

# A confirmation page posts up to two fields for each chosen row, and Django accepts 1,000 fields by default.
MAX_CHOSEN: Final = 400


class Gone(Http404):
    """A row is missing, or hidden from this user. The page's list says so, in the same words for both."""


def _has_tables() -> bool:
    return connections[current_alias()].vendor == "postgresql"


def _tenant_of(row: Model) -> str | None:
    return row.tenant if isinstance(row, PeriodicTask) else getattr(row, "scope_key", None)


def require_tables() -> None:
    if not _has_tables():
        raise Http404("tenantfair has no tables on this database, which is not PostgreSQL.")


@never_cache
def _refusal(request: HttpRequest) -> HttpResponse:
    # Not PermissionDenied, because Django's default page leaves its message out.
    text = _(
        "This page covers all tenants, but your account has its rights in one tenant's schema. Use the admin"
        " of the public schema. If this schema's staff are operators, add it to %s."
    )
    return HttpResponseForbidden(text % 'TENANTFAIR["ADMIN_SCHEMAS"]', "text/plain; charset=utf-8")


def selects_all(request: HttpRequest) -> bool:
    """Return whether an action was posted with Django's "select all"."""
    return bool(forms.BooleanField(required=False).to_python(request.POST.get("select_across")))


def is_confirmed(request: HttpRequest) -> bool:
    """Return whether an action was posted from its confirmation page."""
    return request.POST.get("post") == "yes"


class BoundedAdminMixin(DatabaseAdminMixin[M], TenancyMixin[M]):
    """The base of every page. Its lists read a bounded number of rows, on the database that the URL names.

    Override `get_queryset` to limit staff to some tenants: lists, searches, pages, actions and the dashboard
    see nothing else.
    """

    paginator = BoundedPaginator
    show_full_result_count = False
    list_max_show_all = 0
    show_facets = admin.ShowFacets.NEVER
    sortable_by: ClassVar[tuple[str, ...]] = ()
    # The parameters that a list's URL may carry. Other lookups are refused, such as those into payloads.
    list_parameters: ClassVar[frozenset[str]] = frozenset()
    # Whether the page hides what the pages of runs and tenants hide. If not, it needs a limit of its own.
    obeys_limits: ClassVar[bool] = True
    search_help_for_names = gettext_lazy("A tenant's name works too.")

    class Media:
        css: ClassVar = {"all": STYLE_SHEETS}

    def check(self, **kwargs: Any) -> list[checks.CheckMessage]:
        errors = super().check(**kwargs)
        if self.list_editable and self.model is not PeriodicTask:
            text = "An admin class has `list_editable`, which only the list of periodic tasks supports."
            errors.append(checks.Error(text, HINTS["tenantfair.E015"], type(self), "tenantfair.E015"))
        return errors

    def _on_its_database(self, pattern: URLPattern) -> URLPattern:
        @wraps(pattern.callback)
        def view(request: HttpRequest, *args: Any, **kwargs: Any) -> Any:
            try:
                response = pattern.callback(request, *args, **kwargs)
            except Gone:
                text = _("That %s does not exist, or no longer does.") % self.opts.verbose_name
                return self.redirect_with(request, text, messages.WARNING, self.list_url(request))
            forbid_restoring(getattr(response, "context_data", None) or {})
            return response

        inner = URLPattern(pattern.pattern, view, pattern.default_args, pattern.name)
        return self._guarded(super()._on_its_database(inner))

    def _guarded(self, pattern: URLPattern) -> URLPattern:
        """Return `pattern` with a view that refuses a user to whom the page is not open."""

        @wraps(pattern.callback)
        def view(request: HttpRequest, *args: Any, **kwargs: Any) -> Any:
            if self.admin_site.has_permission(request) and not self._is_open(request):
                return _refusal(request)
            return pattern.callback(request, *args, **kwargs)

        return URLPattern(pattern.pattern, view, pattern.default_args, pattern.name)

    def _is_open(self, request: HttpRequest) -> bool:
        return Access(self.admin_site, request).is_open(self)

    def get_queryset(self, request: HttpRequest) -> QuerySet[M]:
        require_tables()
        return super().get_queryset(request).using(current_alias())

    def get_changelist_instance(self, request: HttpRequest) -> Any:
        require_tables()
        changelist = super().get_changelist_instance(request)
        if names.tenant_rows():
            names.expect(map(_tenant_of, changelist.result_list))
        if changelist.search_help_text and names.is_searchable():
            changelist.search_help_text = f"{changelist.search_help_text} {self.search_help_for_names}"
        return changelist

    def changelist_view(
        self, request: HttpRequest, extra_context: dict[str, Any] | None = None
    ) -> HttpResponse:
        notes = partial(pause_notes, Access(self.admin_site, request))
        with acting_user(request):
            return super().changelist_view(request, {"pause_notes": notes, **(extra_context or {})})

    def changeform_view(self, request: HttpRequest, *args: Any, **kwargs: Any) -> HttpResponse:
        # Django opens its own transaction on the router's database, which may not be the current one.
        is_write = request.method == "POST" and _has_tables()
        with acting_user(request), transaction.atomic(current_alias()) if is_write else nullcontext():
            return super().changeform_view(request, *args, **kwargs)

    def render_change_form(
        self, request: HttpRequest, context: dict[str, Any], *args: Any, **kwargs: Any
    ) -> HttpResponse:
        obj = None if context.get("object_id") is None else context["adminform"].form.instance
        access = Access(self.admin_site, request)
        context["is_limited"] = access.is_limited
        context["pause_notes"] = pause_notes(access, getattr(obj, "scope_key", None))
        if isinstance(obj, Partition | Policy):
            context["pause"] = pause_of(obj, with_origin=False)
        if isinstance(obj, Run | Batch | Partition):
            context["explanation"] = why = _explanation(access, obj)
            if why and (why.stopping_runs or why.awaits_stop):
                ids = filter(None, {*why.stopping_runs, why.in_front} - {why.run_id})
                found = access.runs.filter(run_id__in=list(ids)).values_list("pk", "task_path")
                context["stopping"] = [
                    link(task_name(task), Links(access).page(Run, "change", pk)) for pk, task in found
                ]
            if why and why.limited_by == "parent" and why.parent is None:
                context["advice"] = _("This limit is set for a parent that you cannot see.")
            if why and why.reason == "paused" and why.subject != "batch":
                context["is_explained_by_pause"] = why.limited_by in {"domain", "tenant", "parent", "move"}
        return super().render_change_form(request, context, *args, **kwargs)

    def has_module_permission(self, request: HttpRequest) -> bool:
        is_hidden = self.model is Partition and not has_tenants()
        return (
            _has_tables()
            and not is_hidden
            and super().has_module_permission(request)
            and self._is_open(request)
        )

    def has_view_permission(self, request: HttpRequest, obj: M | None = None) -> bool:
        """Return whether the user may view. Unlike in Django, the change permission is not enough."""
        view = f"{self.opts.app_label}.{get_permission_codename('view', self.opts)}"
        return (
            super().has_view_permission(request, obj)
            and request.user.has_perm(view)
            and self._is_open(request)
        )

    def has_change_permission(self, request: HttpRequest, obj: M | None = None) -> bool:
        return super().has_change_permission(request, obj) and self._is_open(request)

    def has_delete_permission(self, request: HttpRequest, obj: M | None = None) -> bool:
        return False

    def lookup_allowed(self, lookup: str, value: Any, request: HttpRequest | None = None) -> bool:
        return lookup in self.list_parameters or self._limits_choices(lookup, value)

    def _limits_choices(self, lookup: str, value: Any) -> bool:
        """Return whether the lookup is the `limit_choices_to` of a foreign key, which its popup sends."""
        declared = (limit() if callable(limit) else limit for limit in self.opts.related_fkey_lookups)
        return any((lookup, value) in url_params_from_lookup_dict(limit).items() for limit in declared)

    def get_object(self, request: HttpRequest, object_id: str, from_field: str | None = None) -> M:
        """Return the row; `Gone` if it is missing or `get_queryset` hides it. Needs view permission."""
        if not self.has_view_or_change_permission(request):
            raise PermissionDenied
        if not self.is_keyed_by_tenant:
            object_id = object_id.removesuffix(qualified_id(""))
        key = object_id if from_field else self.key_of(object_id)
        obj = None if key is None else super().get_object(request, key, from_field or None)
        if obj is None:
            raise Http404 if key is None else Gone
        return obj

    def response_action(
        self, request: HttpRequest, queryset: QuerySet[M], *where: Any, **location: Any
    ) -> HttpResponse | None:
        """Run an action on the chosen rows, and say how many are missing or hidden.

        A row that was ticked counts as chosen even if it no longer matches the list's filter.
        """
        given = [self.key_of(object_id) for object_id in request.POST.getlist(ACTION_CHECKBOX_NAME)]
        keys = set(given)
        ticked = self.get_queryset(request).filter(pk__in=keys)
        across = selects_all(request)
        chosen = queryset if across else ticked
        if len(keys) > MAX_CHOSEN or (across and not count_up_to(chosen, MAX_CHOSEN + 1).is_exact):
            text = _("At most %(number)d can be chosen at once. Nothing was changed.")
            self.message_user(request, text % {"number": MAX_CHOSEN}, messages.ERROR)
            return None
        if None in keys:
            raise Http404
        if gone := len(keys) - ticked.count():
            text = ngettext(
                "%d of the chosen rows no longer exists.", "%d of the chosen rows no longer exist.", gone
            )
            self.message_user(request, text % gone, messages.WARNING)
            if gone == len(keys) and not across:
                return None
        request.POST = post = request.POST.copy()  # type: ignore[assignment]  # the property is settable
        post.setlist(ACTION_CHECKBOX_NAME, given)
        return super().response_action(request, chosen, *where, **location)

    def render_page(self, request: HttpRequest, template: str, context: dict[str, Any]) -> TemplateResponse:
        """Return one of the app's own templates, with the context that every admin page needs."""
        request.current_app = self.admin_site.name
        shared = {**self.admin_site.each_context(request), "opts": self.opts, "media": self.media}
        return TemplateResponse(request, f"tenantfair/admin/{template}", page_context({**shared, **context}))

    def confirmation(
        self, request: HttpRequest, *, action: str, title: str, **context: Any
    ) -> TemplateResponse:
        """Return the page that asks before an action; its button posts the same action with `post=yes`."""
        form = {
            "action": action,
            "checkbox_name": ACTION_CHECKBOX_NAME,
            "changelist_url": self.list_url(request),
        }
        return self.render_page(request, "confirm_action.html", {"title": title, **form, **context})

    def redirect_with(self, request: HttpRequest, text: str, level: int, url: str = "") -> HttpResponse:
        """Redirect with a message to `url`, or else to this model's list."""
        self.message_user(request, text, level)
        return HttpResponseRedirect(url or self.url("changelist"))

    def list_url(self, request: HttpRequest) -> str:
        """Return the URL of this model's list, with the filters that the user had chosen.

        It leads to the first page, because an action may leave fewer pages than there were.
        """
        preserved = QueryDict(self.get_preserved_filters(request)).get(PRESERVED_VAR, "")
        filters = QueryDict(preserved, mutable=True)
        filters.pop(PAGE_VAR, None)
        return self.url("changelist", query=filters.urlencode())

    def history_view(self, request: HttpRequest, object_id: str, *args: Any, **kwargs: Any) -> HttpResponse:
        """Show Django's log of a row. Limited staff get the history instead, which hides other tenants."""
        access = Access(self.admin_site, request)
        if self.model not in (Partition, Policy) or not access.is_limited:
            return super().history_view(request, object_id, *args, **kwargs)
        self.get_object(request, unquote(object_id))
        if not (url := Links(access).page(AuditEntry)):
            raise PermissionDenied
        return HttpResponseRedirect(url)

    def warn_with_near_matches(self, request: HttpRequest, text: str, tenant_id: str) -> None:
        """Warn with `text`, and suggest the visible tenants whose ids are similar to `tenant_id`."""
        if partitions := Access(self.admin_site, request).admin_of(Partition):
            near = similar_tenants(tenant_id, using=current_alias())
            visible = set(partitions.get_queryset(request).filter(pk__in=near).values_list("pk", flat=True))
            names.expect(visible)
            if ids := [_suggestion(key) for key in near if key in visible]:
                text += " " + _("Did you mean %s?") % get_text_list([*ids])
        self.message_user(request, text, messages.WARNING)


class ReadOnlyAdminMixin(BoundedAdminMixin[M]):
    """A page whose rows cannot be added or edited. It may still have actions."""

    def has_add_permission(self, request: HttpRequest) -> bool:
        return False

    def has_change_permission(self, request: HttpRequest, obj: M | None = None) -> bool:
        return False


class CompareAndSetMixin(ModelAdmin[M]):
    """A change form whose write fails if another user has changed the row."""

    def changeform_view(self, *args: Any, **kwargs: Any) -> Any:
        """Validate the form again after a concurrent change, so that it shows as a form error."""
        try:
            return super().changeform_view(*args, **kwargs)
        except (InvalidOption, StaleVersion):
            return super().changeform_view(*args, **kwargs)

    def save_related(self, request: HttpRequest, form: Any, formsets: Any, change: bool) -> None:
        super().save_related(request, form, formsets, change)
        if getattr(form, "leaves_changes", False):
            text = _("A pause saves no other field. Change those again.")
            self.message_user(request, text, messages.WARNING)


def batched_path(page: BoundedAdminMixin[Any], route: str, view: View, view_name: str) -> URLPattern:
    """Return the URL pattern of a view that commits in batches, which is exempt from `ATOMIC_REQUESTS`."""

    @require_http_methods(["GET", "HEAD", "POST"])
    def as_user(request: HttpRequest, **kwargs: Any) -> HttpResponse:
        with acting_user(request):
            return view(request, **kwargs)

    wrapped: View = page.admin_site.admin_view(as_user)
    for alias in connections:
        wrapped = transaction.non_atomic_requests(using=alias)(wrapped)
    return path(route, wrapped, name=url_name(page.model, view_name))


def _suggestion(scope_key: str) -> str:
    """Return the whole id, which the user has to type, after the tenant's name if it has one."""
    name = names.name_of(scope_key)
    return f"{name.text} ({quoted(scope_key)})" if name else quoted(scope_key)


def _explanation(access: Access, obj: Run | Batch | Partition) -> Explanation | None:
    """Return why a run, a batch or a tenant waits, as far as the user may know.

    Return None for a deleted run or an arriving batch, and if the database role lacks a privilege.
    """
    explanation = None
    with suppress(InvalidTenant, RunBusy, RunNotFound), unless_denied(access.using):
        if isinstance(obj, Run):
            explanation = runs.explain(obj.run_id, tenant_id=runs.ALL_TENANTS, using=access.using)
        elif isinstance(obj, Batch):
            explanation = runs.explain(obj.batch_id, tenant_id=runs.ALL_TENANTS, using=access.using)
        else:
            explanation = pacing.explain_tenant(obj.scope_key or None, using=access.using)
    return None if explanation is None else _visible_part(access, explanation)


def _visible_part(access: Access, explanation: Explanation) -> Explanation:
    if explanation.parent is not None and not access.tenants.filter(pk=explanation.parent).exists():
        explanation = replace(explanation, parent=None)
    if explanation.parent and explanation.parent != explanation.tenant_id:
        names.expect([explanation.tenant_id])
        explanation = replace(explanation, parent=names.named(explanation.parent) or explanation.parent)
    if explanation.last_error and not (
        access.may_view(Run) and access.runs.filter(run_id=str(explanation.run_id)).exists()
    ):
        explanation = replace(explanation, last_error=None)
    if not access.is_limited:
        return explanation
    member = explanation.run_id if explanation.subject == "batch" else None
    if member and not access.unhidden_runs.filter(run_id=member).exists():
        explanation = replace(explanation, run_id=None)
    if explanation.in_front and not access.unhidden_runs.filter(run_id=explanation.in_front).exists():
        explanation = replace(explanation, in_front=None)
    if explanation.stopping_runs:
        visible = access.unhidden_runs.filter(run_id__in=explanation.stopping_runs)
        explanation = replace(explanation, stopping_runs=tuple(visible.values_list("run_id", flat=True)))
    if explanation.limited_by in {"parent", "queue_limit"}:
        # These slots and tokens are used by several tenants, of which some may be hidden.
        explanation = replace(
            explanation, running=None, idle_slots=None, stopping_slots=0, cap=None, next_token_at=None
        )
    return replace(
        without_server_wait(explanation),
        held_by=None,
        has_long_runs=False,
        held_by_cancelled=False,
        lacks_threads=False,
        max_other_starts=None,
        threads=None,
        workers=0 if explanation.workers == 0 else None,
    )
