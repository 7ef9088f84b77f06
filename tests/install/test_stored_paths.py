"""A run's errors, a pickled task and a migration name these by the module that defined them."""

import pytest
from django.utils.module_loading import import_string

PATHS = (
    "certify.errors.RecordingFailed",
    "certify.errors.RecordingLeft",
    "certify.errors.RecordingNotAllowed",
    "databases.InTransit",
    "doctor.repair.RepairBlocked",
    "execution.context.AttemptEnded",
    "execution.control.TaskInterrupted",
    "execution.resolve.UnknownTask",
    "periodic.entries.InvalidEntry",
    "run_ids.new_run_id",
    "tenant_task.TenantTask",
    "tenant_task._unpickle",
)


@pytest.mark.parametrize("path", PATHS)
def test_a_stored_path_stays_importable(path):
    assert import_string(f"tenantfair.{path}").__name__ == path.rpartition(".")[2]
