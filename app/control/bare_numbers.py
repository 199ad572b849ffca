"""Refuses durations and times in a new spec that were written as numbers of another unit."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from tondo.app.errors import BadInput
from tondo.app.times import check_microseconds
from tondo.features.checks import lacks_unit
from tondo.features.durations import MILLISECOND, is_duration

_DURATION = re.compile(r"[0-9]+(µs|ms|s|min|h|d)")
_TIME = re.compile(r"[0-9]{4}-[0-9]{2}-[0-9]{2}T.*Z")


def check_bare_numbers(place: str, given: Any, readable: Any) -> None:
    """Raises BadInput for a number such as ``every: 300``, which would be read as microseconds.

    ``readable`` is the same spec with durations and times as text, which shows where they are.
    """
    if isinstance(given, Mapping) and isinstance(readable, Mapping):
        for name, value in given.items():
            check_bare_numbers(f"{place}.{name}", value, readable.get(name))
    elif isinstance(given, list | tuple) and isinstance(readable, list):
        for index, (value, text) in enumerate(zip(given, readable, strict=False)):
            check_bare_numbers(f"{place}.{index}", value, text)
    elif isinstance(given, int | float) and isinstance(readable, str) and not is_duration(given):
        number = int(given)
        if _DURATION.fullmatch(readable) and (0 < number < MILLISECOND or lacks_unit(number)):
            raise BadInput(
                f"{place}: {number} has no unit, and as microseconds it is only {readable}",
                f"Write {number}s, or use ms, min, h or d.",
            )
        if _TIME.fullmatch(readable):
            check_microseconds(number)
