"""Without files in memory, as on macOS, a worker uses the temporary folder or says that it needs one."""

import mmap
import tempfile

import pytest

from tenantfair.exceptions import ConfigurationError
from tenantfair.worker.system import shared_files


@pytest.fixture(autouse=True)
def as_on_macos(monkeypatch, tmp_path):
    monkeypatch.delattr("os.memfd_create", raising=False)
    monkeypatch.setattr(shared_files, "_MEMORY_FOLDER", tmp_path / "missing")


def test_the_temporary_folder_gives_a_file_that_can_be_mapped():
    with shared_files.open_shared_file() as file:
        file.truncate(2)
        with mmap.mmap(file.fileno(), 2) as table:
            table[:] = b"ok"
        assert file.read() == b"ok"


def test_without_that_folder_the_error_names_the_remedy(monkeypatch, tmp_path):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "missing"))

    with pytest.raises(ConfigurationError, match="set TMPDIR"):
        shared_files.open_shared_file()
