"""Reports of a front door."""

from __future__ import annotations

from tondo.serving.front_door.report import Report

MODEL = "shop.fraud"


def door(name: str, first: int, last: int, answered: int = 0, failed: int = 0) -> Report:
    """The report of a front door that was up all the time."""
    return Report(name, last, [(first, last)], {MODEL: (answered, failed, 0)})
