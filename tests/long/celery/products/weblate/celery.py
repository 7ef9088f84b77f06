"""The app of Weblate, and a tenant function that finds a task's project from its first argument."""

from django.apps import apps
from weblate.utils.celery import app  # noqa: F401

# The tasks that the flows send from outside a task. The others inherit their tenant.
SUBJECTS = {
    "component_after_save": ("trans.Component", "project__slug"),
    "import_memory": ("trans.Project", "slug"),
    "notify_changes": ("trans.Change", "project__slug"),
}


def tenant_of(name, args, kwargs):
    if (subject := SUBJECTS.get(name.rpartition(".")[2])) is None:
        return None
    model, project = subject
    first, *_ = *args, *kwargs.values()
    rows = apps.get_model(model).objects.filter(pk__in=first if isinstance(first, list) else [first])
    return rows.values_list(project, flat=True).first()
