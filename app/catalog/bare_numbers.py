"""Detects unitless durations and timestamps in specs, which are read as microseconds."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any

from tondo.app.errors import BadInput
from tondo.app.times import check_microseconds
from tondo.features.durations import MILLISECOND, is_duration
from tondo.features.findings import Finding
from tondo.features.values.checks import duration_hint, is_round_in_another_unit, lacks_unit
from tondo.features.values.yaml_text import UnquotedScalar

_DURATION_PATTERN = re.compile(r"[0-9]+(µs|ms|s|min|h|d)")
_TIMESTAMP_PATTERN = re.compile(r"[0-9]{4}-[0-9]{2}-[0-9]{2}T.*Z")


def bare_number_warnings(
    spec: Any, display_spec: Any, path: tuple[str | int, ...] = ()
) -> Iterator[tuple[tuple[str | int, ...], Finding]]:
    """Yields the path and a warning for each valid duration that has no unit."""
    if isinstance(spec, Mapping) and isinstance(display_spec, Mapping):
        for name, value in spec.items():
            yield from bare_number_warnings(value, display_spec.get(name), (*path, name))
    elif isinstance(spec, list) and isinstance(display_spec, list):
        for index, (value, text) in enumerate(zip(spec, display_spec, strict=False)):
            yield from bare_number_warnings(value, text, (*path, index))
    elif _DURATION_PATTERN.fullmatch(str(display_spec)):
        number = spec.meaning if isinstance(spec, UnquotedScalar) else spec
        if isinstance(number, int | float) and number and number is not True:
            yield path, _bare_number_warning(int(number), display_spec)


def _bare_number_warning(number: int, duration: str) -> Finding:
    reason = "because a bare number means microseconds"
    if is_round_in_another_unit(number):
        return Finding(
            "bare-duration",
            f"is only {duration}, {reason}",
            duration_hint(number, as_text=True),
            severity="error",
        )
    return Finding(
        "bare-duration",
        f"is {duration}, {reason}",
        f"Add the unit: {duration}, {number}ms or {number}s.",
    )


def check_bare_numbers(path: str, spec: Any, display_spec: Any) -> None:
    """Raises BadInput for a number such as ``every: 300``, which would be read as microseconds.

    ``display_spec`` is a copy of the spec with durations and timestamps formatted as strings. It is
    used to identify the fields to check.
    """
    if isinstance(spec, Mapping) and isinstance(display_spec, Mapping):
        for name, value in spec.items():
            check_bare_numbers(f"{path}.{name}", value, display_spec.get(name))
    elif isinstance(spec, list | tuple) and isinstance(display_spec, list):
        for index, (value, text) in enumerate(zip(spec, display_spec, strict=False)):
            check_bare_numbers(f"{path}.{index}", value, text)
    elif isinstance(spec, int | float) and isinstance(display_spec, str) and not is_duration(spec):
        number = int(spec)
        if _DURATION_PATTERN.fullmatch(display_spec) and (
            0 < number < MILLISECOND or lacks_unit(number)
        ):
            raise BadInput(
                f"{path}: {number} has no unit and would be read as microseconds ({display_spec})",
                duration_hint(number, as_text=True),
            )
        if _TIMESTAMP_PATTERN.fullmatch(display_spec):
            check_microseconds(number)
