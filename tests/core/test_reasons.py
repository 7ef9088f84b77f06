"""The table of reasons is complete, so a new reason cannot reach a page without its words."""

from typing import get_args

from tenantfair.core.reasons import CAUSES, LIMIT_CAUSES, WORDING, Reason


def test_every_reason_has_a_row() -> None:
    assert tuple(WORDING) == (*get_args(Reason), "behind_key")


def test_every_cause_has_a_label() -> None:
    assert tuple(reason for reason, wording in WORDING.items() if wording.label) == CAUSES


def test_every_limit_has_advice_for_each_sentence() -> None:
    for limit in LIMIT_CAUSES:
        wording = WORDING[limit]
        assert "tenant" in wording.sentences
        assert wording.advice.keys() == wording.sentences.keys()
