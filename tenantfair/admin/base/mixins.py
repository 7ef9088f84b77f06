"""What the admin pages share: bounded lists, 404 for hidden rows, and compare-and-set forms."""

from __future__ import annotations

from contextlib import nullcontext, suppress
from dataclasses import replace
from typing import Any, ClassVar, Final, TypeVar

from django import forms
from django.contrib import admin, messages
from django.contrib.admin.helpers import ACTION_CHECKBOX_NAME
from django.contrib.admin.models import ADDITION, CHANGE, LogEntry
from django.contrib.admin.views.main import PAGE_VAR
from django.contrib.admin.widgets import url_params_from_lookup_dict
from django.contrib.auth import get_permission_codename
from django.contrib.contenttypes.models import ContentType
from django.core.exceptions import PermissionDenied
from django.db import connections, transaction
from django.db.models import Model, QuerySet
from django.http import Http404, HttpRequest, HttpResponse, QueryDict
from django.template.response import TemplateResponse
from django.utils.text import get_text_list
from django.utils.translation import gettext as _
from django.views.decorators.http import require_http_methods

from tenantfair import policy, runs
from tenantfair.admin.base.access import Access, acting_user, unless_denied
from tenantfair.admin.base.counts import BoundedPaginator
from tenantfair.admin.base.databases import (
    PRESERVED,
    DatabaseAdminMixin,
    ModelAdmin,
    View,
    current_alias,
    has_many_databases,
    qualified_id,
)
from tenantfair.admin.base.links import Links
from tenantfair.admin.base.theme import STYLE_SHEETS
from tenantfair.core.display import quoted
from tenantfair.exceptions import InvalidOption, InvalidTenant, RunNotFound, StaleVersion
from tenantfair.models import Partition, Run
from tenantfair.policy.similar import similar_tenants
from tenantfair.runs import Explanation

M = TypeVar("M", bound=Model)

# A confirmation page sends up to two fields for a chosen row, and Django takes 1,000 fields unless told more.
MAX_CHOSEN: Final = 400


def _has_tables() -> bool:
    return connections[current_alias()].vendor == "postgresql"


def require_tables() -> None:
    """Raise `Http404` on a database where the app has no tables."""
    if not _has_tables():
        raise Http404("tenantfair has no tables on this database, which is not PostgreSQL.")


class BoundedAdminMixin(DatabaseAdminMixin[M]):
    """Lists that cost the same on ten rows and on ten million, on the database that the address names.

    Override `get_queryset` to limit staff to some tenants: lists, searches, pages, actions and the dashboard
    see nothing else.
    """

    paginator = BoundedPaginator
    show_full_result_count = False
    list_max_show_all = 0
    show_facets = admin.ShowFacets.NEVER
    sortable_by: ClassVar[tuple[str, ...]] = ()
    # Parameters that a list's address may carry; every other lookup is refused, also those into payloads.
    list_parameters: ClassVar[frozenset[str]] = frozenset()

    class Media:
        css: ClassVar = {"all": STYLE_SHEETS}

    def get_queryset(self, request: HttpRequest) -> QuerySet[M]:
        require_tables()
        return super().get_queryset(request).using(current_alias())

    def get_changelist_instance(self, request: HttpRequest) -> Any:
        require_tables()
        return super().get_changelist_instance(request)

    def changelist_view(
        self, request: HttpRequest, extra_context: dict[str, Any] | None = None
    ) -> HttpResponse:
        with acting_user(request):
            return super().changelist_view(request, {"pause_notes": pause_notes, **(extra_context or {})})

    def changeform_view(self, request: HttpRequest, *args: Any, **kwargs: Any) -> HttpResponse:
        # Django's own transaction is on the router's database.
        is_write = request.method == "POST" and has_many_databases()
        with acting_user(request), transaction.atomic(current_alias()) if is_write else nullcontext():
            return super().changeform_view(request, *args, **kwargs)

    def render_change_form(
        self, request: HttpRequest, context: dict[str, Any], *args: Any, **kwargs: Any
    ) -> HttpResponse:
        scope_key = getattr(context["adminform"].form.instance, "scope_key", None)
        context["pause_notes"] = pause_notes(None if context.get("object_id") is None else scope_key)
        if context.get("object_id") is not None:
            shown = context["adminform"].form.instance
            context["explanation"] = explanation_of(Access(self.admin_site, request), shown)
        return super().render_change_form(request, context, *args, **kwargs)

    def has_module_permission(self, request: HttpRequest) -> bool:
        return _has_tables() and super().has_module_permission(request)

    def has_view_permission(self, request: HttpRequest, obj: M | None = None) -> bool:
        """Return whether the user may view. Unlike in Django, the change permission is not enough."""
        view = f"{self.opts.app_label}.{get_permission_codename('view', self.opts)}"
        return super().has_view_permission(request, obj) and bool(request.user.has_perm(view))

    def has_delete_permission(self, request: HttpRequest, obj: M | None = None) -> bool:
        return False

    def lookup_allowed(self, lookup: str, value: Any, request: HttpRequest | None = None) -> bool:
        return lookup in self.list_parameters or self._limits_choices(lookup, value)

    def _limits_choices(self, lookup: str, value: Any) -> bool:
        """Return whether a foreign key of the host limits its choices to this, as its popup then asks."""
        declared = (limit() if callable(limit) else limit for limit in self.opts.related_fkey_lookups)
        return any((lookup, value) in url_params_from_lookup_dict(limit).items() for limit in declared)

    def get_object(self, request: HttpRequest, object_id: str, from_field: str | None = None) -> M:
        """Return the row; 404 if it is missing or `get_queryset` hides it, 403 without view permission."""
        if not self.has_view_or_change_permission(request):
            raise PermissionDenied
        if not self.is_keyed_by_tenant:
            object_id = object_id.removesuffix(qualified_id(""))
        key = object_id if from_field else self.key_of(object_id)
        found = None if key is None else super().get_object(request, key, from_field or None)
        if found is None:
            raise Http404
        return found

    def response_action(
        self, request: HttpRequest, queryset: QuerySet[M], *where: Any, **location: Any
    ) -> HttpResponse | None:
        """Run an action on the chosen rows; one of them missing, hidden or malformed is a 404.

        The chosen rows are those that were ticked, also where the list's filter no longer shows them.
        """
        given = [self.key_of(object_id) for object_id in request.POST.getlist(ACTION_CHECKBOX_NAME)]
        keys = set(given)
        ticked = self.get_queryset(request).filter(pk__in=keys)
        across = forms.BooleanField(required=False).to_python(request.POST.get("select_across"))
        chosen = queryset if across else ticked
        if len(keys) > MAX_CHOSEN or (across and chosen.values("pk")[: MAX_CHOSEN + 1].count() > MAX_CHOSEN):
            self.message_user(
                request,
                _("At most %(number)d can be chosen at once. Nothing was changed.") % {"number": MAX_CHOSEN},
                messages.ERROR,
            )
            return None
        if None in keys or ticked.count() != len(keys):
            raise Http404
        request.POST = post = request.POST.copy()  # type: ignore[assignment]  # the property is settable
        post.setlist(ACTION_CHECKBOX_NAME, given)
        return super().response_action(request, chosen, *where, **location)

    def render_page(self, request: HttpRequest, template: str, context: dict[str, Any]) -> TemplateResponse:
        """Return one of the app's own templates, with the context that every admin page needs."""
        request.current_app = self.admin_site.name
        shared = {**self.admin_site.each_context(request), "opts": self.opts, "media": self.media}
        return TemplateResponse(request, f"tenantfair/admin/{template}", {**shared, **context})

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

    def list_url(self, request: HttpRequest) -> str:
        """Return the address of this model's list, filtered as the person left it, from the first page on.

        An action may leave fewer pages than there were.
        """
        preserved = QueryDict(self.get_preserved_filters(request)).get(PRESERVED, "")
        filters = QueryDict(preserved, mutable=True)
        filters.pop(PAGE_VAR, None)
        return self.url("changelist", query=filters.urlencode())

    def link_to(self, request: HttpRequest, model: type[Model], name: str, *args: str) -> str:
        """Return the URL of another model's page; empty if the site lacks it or the user may not view it."""
        return Links(Access(self.admin_site, request)).named(model, name, *args)

    def warn_with_near_matches(self, request: HttpRequest, text: str, tenant_id: str) -> None:
        """Warn with `text`, and suggest the tenants like `tenant_id` whose partitions this person may see."""
        if self.admin_site.is_registered(Partition):
            partitions = self.admin_site.get_model_admin(Partition)
            may_view = partitions.has_view_or_change_permission(request)
            near = similar_tenants(tenant_id, using=current_alias()) if may_view else []
            visible = set(partitions.get_queryset(request).filter(pk__in=near).values_list("pk", flat=True))
            if names := [quoted(key) for key in near if key in visible]:
                text += " " + _("Did you mean %s?") % get_text_list([*names])
        self.message_user(request, text, messages.WARNING)

    def log(
        self, request: HttpRequest, obj: M, message: str, *, object_id: str, label: str, added: bool = False
    ) -> LogEntry:
        """Write one line to the admin's log. Its text is stored, so it is not translated."""
        return LogEntry.objects.create(
            user_id=str(request.user.pk),
            content_type_id=ContentType.objects.get_for_model(obj, for_concrete_model=False).pk,
            object_id=object_id,
            object_repr=label[:200],
            action_flag=ADDITION if added else CHANGE,
            change_message=message,
        )


class CompareAndSetMixin(ModelAdmin[M]):
    """A change form whose write fails if another user has changed the row."""

    def changeform_view(self, *args: Any, **kwargs: Any) -> Any:
        """Show a lost race as a form error, by validating the form again."""
        try:
            return super().changeform_view(*args, **kwargs)
        except (InvalidOption, StaleVersion):
            return super().changeform_view(*args, **kwargs)


def batched_view(page: BoundedAdminMixin[Any], view: View) -> View:
    """Return an admin view that acts as its user and commits in batches, also with `ATOMIC_REQUESTS`."""

    @require_http_methods(["GET", "HEAD", "POST"])
    def as_user(request: HttpRequest, **kwargs: Any) -> HttpResponse:
        with acting_user(request):
            return view(request, **kwargs)

    wrapped: View = page.admin_site.admin_view(as_user)
    for alias in connections:
        wrapped = transaction.non_atomic_requests(using=alias)(wrapped)
    return wrapped


def question_page(page: BoundedAdminMixin[Any], request: HttpRequest, **context: Any) -> TemplateResponse:
    """Return a page with a question, some facts, and a form that posts to the same address."""
    return page.render_page(request, "question.html", context)


def pause_notes(scope_key: str | None = None) -> list[str]:
    """Return a sentence for each pause of the domain, of queues, and of this scope or its parent."""
    default = policy.get_default(using=current_alias())
    notes = [_("The domain is paused: no run starts.")] if default.paused else []
    if default.paused_queues:
        notes.append(_("Paused queues: %s.") % ", ".join(map(quoted, default.paused_queues)))
    if scope_key is not None:
        partitions = Partition.objects.using(current_alias())
        own = partitions.filter(pk=scope_key)
        paused = own.filter(paused=True).first()
        if paused is not None and paused.is_held:
            notes.append(_("This tenant is moving or has moved: none of its runs starts on this database."))
        elif paused is not None:
            notes.append(_("This tenant is paused: none of its runs starts."))
        elif partitions.filter(pk__in=own.values("group_key"), paused=True).exists():
            notes.append(_("The parent of this tenant is paused: none of its runs starts."))
    return notes


def explanation_of(access: Access, obj: object) -> Explanation | None:
    """Return what this member of staff may know about why a run or a tenant waits; None for other objects.

    The page does without it if the run has just been deleted, or if the database role lacks a right.
    """
    if not isinstance(obj, Run | Partition):
        return None
    found = None
    with suppress(InvalidTenant, RunNotFound), unless_denied(access.using):
        if isinstance(obj, Run):
            found = runs.explain(obj.run_id, using=access.using)
        else:
            found = runs.explain_tenant(obj.scope_key or None, using=access.using)
    return None if found is None else _visible_part(access, found)


def _visible_part(access: Access, found: Explanation) -> Explanation:
    if found.parent is not None and not access.tenants.filter(pk=found.parent).exists():
        found = replace(found, parent=None)
    if not access.is_limited:
        return found
    if found.limited_by == "parent":
        # A group's slots and tokens are used by all its members, of which some may be hidden.
        found = replace(found, running=None, idle_slots=None, cap=None, next_token_at=None)
    return replace(found, max_other_starts=None, threads=None, workers=0 if found.workers == 0 else None)
