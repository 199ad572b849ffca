"""Detects confusion between calendar dates, local midnights and other times."""

from __future__ import annotations

from ast import literal_eval

from tondo.features.durations import DAY
from tondo.features.errors import DefinitionError
from tondo.features.findings import Finding
from tondo.features.language.expressions import Call, Expr, Lit, walk
from tondo.features.language.functions.registry import FUNCTIONS, Unit, unit_of
from tondo.features.language.units.findings import Findings
from tondo.features.language.units.origins import UTC_NAME, Origins
from tondo.features.language.units.quantities import Origin
from tondo.features.language.zones import local_time

_KEYED_OPS = ("get", "contains", "dot", "cosine")


def check_dates(expr: Expr, origins: Origins, findings: Findings) -> None:
    """Warns about misused midnights. Raises DefinitionError if a date constant meets a time."""
    for call in (node for node in walk(expr) if isinstance(node, Call)):
        has_zone = call.op in FUNCTIONS and FUNCTIONS[call.op].zone_argument and call.args[1:]
        if has_zone and origins.trace(call.args[0]).is_date:
            findings.warn(
                Finding(
                    "mixed-time-zones",
                    "applies in_zone() to a date, which is midnight UTC, so the day can change",
                    "Use in_zone() only before date().",
                )
            )
        if call.op in ("sub", *_KEYED_OPS) or unit_of(call.op) in (Unit.COMPARE, Unit.SEARCH):
            _check_operands(call, origins, findings)


def _check_operands(call: Call, origins: Origins, findings: Findings) -> None:
    constants = [arg for arg in call.args if isinstance(arg, Lit) and arg.dtype == "time"]
    operands = [origins.trace(arg) for arg in call.args if not isinstance(arg, Lit)]
    if call.op in _KEYED_OPS:
        operands = [each.keys[0].origin if each.keys else each for each in operands]
    _check_calendar_parts(operands, findings)
    zones = [each.zone for each in operands if each.is_midnight and each.zone != UTC_NAME]
    if any(constant.is_date for constant in constants):
        # The origin of another view's feature may not be known yet.
        may_be_date = not zones and any(":" in name or "__" in name for name in call.names())
        if not may_be_date and not all(map(_is_utc_midnight, operands)):
            raise DefinitionError(
                "a date cannot be combined with a time",
                "Take the time's date first, as in t.date() or t.in_zone(…).date(), or use a "
                "datetime with a time zone.",
            )
    if not zones:
        return
    hint = f"Use in_zone({zones[0]}).date() for calendar dates."
    if call.op == "sub" and len(zones) == 2:
        findings.warn(
            Finding(
                "mixed-time-zones",
                "subtracts local midnights, which are not whole days apart when clocks change",
                hint,
            )
        )
    elif any(map(_is_utc_midnight, operands)) or any(
        _is_midnight_only_in_utc(constant, zones[0]) for constant in constants
    ):
        findings.warn(
            Finding(
                "mixed-time-zones",
                "compares a local midnight with midnight UTC, which is another time",
                hint,
            )
        )


def _check_calendar_parts(operands: list[Origin], findings: Findings) -> None:
    utc_parts = {each.part for each in operands if not each.part_zone} - {"second"}
    for each in operands:
        if each.part in utc_parts and each.part_zone not in ("", UTC_NAME):
            findings.warn(
                Finding(
                    "mixed-time-zones",
                    f"compares a local {each.part}() with one in UTC",
                    f"Put in_zone({each.part_zone}) before both, or in_zone('UTC') to confirm.",
                )
            )


def _is_utc_midnight(origin: Origin) -> bool:
    return origin.is_midnight and origin.zone == UTC_NAME


def _is_midnight_only_in_utc(constant: Lit, zone: str) -> bool:
    if not isinstance(constant.value, int) or constant.value % DAY:
        return False
    return zone == "…" or local_time(constant.value, literal_eval(zone)) % DAY != 0
