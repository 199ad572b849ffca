"""Checks a released home against the answers that its release gave."""

from __future__ import annotations

import json
import math
from typing import Any

from tests.support.app.released_home import RELEASED

ANSWERS: dict[str, Any] = json.loads((RELEASED / "home-v1.json").read_text())
SAME_PLACE = {"resourceVersion", "updatedAt"}
"""Of a resource, what changes with its place."""


def check_holds(now: Any, then: Any, place: str) -> None:
    """What was answered then is there now; there may be more."""
    if isinstance(then, dict):
        for key in then.keys() - SAME_PLACE:
            assert key in now, f"{place}.{key}"
            check_holds(now[key], then[key], f"{place}.{key}")
    elif isinstance(then, list):
        assert len(now) == len(then), place
        for number, (one, other) in enumerate(zip(now, then, strict=True)):
            check_holds(one, other, f"{place}[{number}]")
    elif isinstance(then, float):
        assert math.isclose(now, then, rel_tol=1e-6), place
    else:
        assert now == then, place
