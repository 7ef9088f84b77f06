"""Anything that the public API can do, in any order: the domain is as predicted after every step.

This is a small sample; `test_state_machine_large.py` has a larger one. A failure prints its steps.
"""

import pytest

from tests.support.state_machine.machine import run_machines


@pytest.mark.django_db(transaction=True)
def test_domain_is_as_predicted_after_every_step() -> None:
    assert run_machines(3, 30, 0) > 30
