"""From 0014 on, a file replaces one function and leaves the rest of the earlier file current."""

import pytest

from tenantfair.sql import manifest

FILES = [file for name, files in manifest.INSTALLED_BY.items() if name >= "0014" for file in files]


@pytest.mark.parametrize("file", FILES)
def test_a_file_defines_only_the_function_of_its_name(file):
    assert list(manifest.functions_of(file)) == [file.partition(".")[0]]


def test_a_higher_version_is_installed_after_the_lower_one_and_not_in_its_place(monkeypatch):
    before = manifest.current_files()
    monkeypatch.setitem(manifest.INSTALLED_BY, "9999_later", ("tenantfair_fold_batches.v99",))

    assert manifest.current_files() == [*before, "tenantfair_fold_batches.v99"]


def test_the_reverse_restores_changed_functions_and_drops_added_ones():
    earlier = manifest.functions_of("tenantfair_fold_batches.v1")

    reverse = manifest.reverse_of("0015_functions_fits_0013")

    assert earlier["tenantfair_insert_stage"].definition in reverse
    assert earlier["tenantfair_advance_batch"].definition not in reverse
    assert "DROP FUNCTION tenantfair_stage_due_at;" in manifest.reverse_of("0014_fields_fits_0013")
