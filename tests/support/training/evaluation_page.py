"""Reads the numbers on an evaluation page."""

from __future__ import annotations

from typing import Any

from tests.support.training.learnt import Learnt
from tondo.training import steps
from tondo.training.evaluation_page import build_page_data, measured
from tondo.training.gates.promotion import Promote


def numbers_of(made: Learnt) -> dict[str, Any]:
    """The numbers of the page."""
    found = measured(made.model, made.dataset, made.package)
    evaluation = steps.evaluate(made.context, made.dataset, made.package)
    return build_page_data(
        made.model, made.package, found, evaluation, {}, None, made.fitted, Promote("it is good")
    )
