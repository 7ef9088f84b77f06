import pytest

pytest.register_assert_rewrite("tests.monitoring.situations.verdict")
