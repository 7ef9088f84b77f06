"""Cancels, retries or hastens the runs that are ticked in a list, after asking."""

from __future__ import annotations

from collections import Counter

from django.db.models import QuerySet
from django.http import HttpRequest, HttpResponse
from django.utils.translation import gettext as _

from tenantfair import frameworks, runs
from tenantfair.admin.base.access import record
from tenantfair.admin.base.databases import current_alias
from tenantfair.admin.base.links import shown_tenant
from tenantfair.admin.base.markup import code, state_badge
from tenantfair.admin.base.mixins import BoundedAdminMixin, is_confirmed
from tenantfair.admin.runs.actions import CANCEL, RunAction, listed_state, neighbours, report
from tenantfair.exceptions import BatchClosed, RunBusy, RunNotActive, RunNotFound, UniqueKeyTaken
from tenantfair.models import Run
from tenantfair.runs.successors import serial_keys


def act_on_chosen(
    page: BoundedAdminMixin[Run], request: HttpRequest, queryset: QuerySet[Run], action: RunAction
) -> HttpResponse | None:
    """Ask for confirmation, then change each chosen run separately."""
    if not is_confirmed(request):
        return _confirm_chosen(page, request, list(queryset), action)
    report(page, request, action, **_change_chosen(page, request, list(queryset), action))
    return None


def _confirm_chosen(
    page: BoundedAdminMixin[Run], request: HttpRequest, chosen: list[Run], action: RunAction
) -> HttpResponse:
    held = action.held_tasks()
    fitting = {run.pk for run in chosen if listed_state(run) in action.states and run.task_path not in held}
    possible = len(fitting)
    return page.confirmation(
        request,
        action=action.name,
        title=str(action.title),
        question=action.ask(possible),
        explanation=action.explanation,
        possible=possible,
        neighbours=neighbours(page, request, action, Run.objects.filter(pk__in=[run.pk for run in chosen])),
        columns=[_("run"), _("state"), _("tenant"), _("task")],
        rows=[
            {
                "object_id": run.pk,
                "cells": [
                    run.run_id,
                    state_badge(vars(run)["word"]),
                    shown_tenant(run.scope_key),
                    code(frameworks.task_name(run.task_path)),
                ],
                "left_alone": run.pk not in fitting,
            }
            for run in chosen
        ],
    )


def _change_chosen(
    page: BoundedAdminMixin[Run], request: HttpRequest, chosen: list[Run], action: RunAction
) -> Counter[str]:
    counted, changed = Counter[str](), Counter[tuple[str, str, str]]()
    held = action.held_tasks()
    if action is CANCEL:
        by_id = {run.pk: run for run in chosen}
        behind = serial_keys.last_first(Run.objects.using(current_alias()).filter(pk__in=by_id), by_id)
        chosen = [by_id[pk] for pk in dict.fromkeys([*behind, *by_id])]
    for run in chosen:
        if listed_state(run) not in action.states:
            counted["unfit"] += 1
            continue
        if run.task_path in held:
            counted["held"] += 1
            continue
        try:
            action.operation(run.run_id, tenant_id=runs.ALL_TENANTS, using=current_alias())
        except RunBusy:
            counted["busy"] += 1
        except UniqueKeyTaken:
            counted["taken"] += 1
        except (BatchClosed, RunNotActive, RunNotFound):
            counted["unfit"] += 1
        else:
            counted["done"] += 1
            changed[run.scope_key, run.task_path, run.queue_name] += 1
            page.log_change(request, run, action.log)
    for (scope_key, task, queue), number in changed.items():
        names = {"task": task, "queue": queue}
        record(f"{action.transition.name}_many", scope_key, before=names, after={"changed": number})
    return counted
