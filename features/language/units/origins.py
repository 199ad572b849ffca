"""Traces what a type does not tell: what a map's keys were, and which zone a time is from."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace

from tondo.features.durations import DAY, is_multiple
from tondo.features.errors import DefinitionError
from tondo.features.findings import Finding
from tondo.features.language.aggregation_kinds import KINDS
from tondo.features.language.aggregation_types import output_dtype
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.expressions import Call, Col, DurationLit, Expr, Lit, Ref, walk
from tondo.features.language.functions.registry import FUNCTIONS, Unit, unit_of
from tondo.features.language.previous import without_previous
from tondo.features.language.types import infer_dtype
from tondo.features.language.units.findings import Findings
from tondo.features.language.units.quantities import Origin, Quantity
from tondo.features.values.dtypes import DType

UTC_NAME = "'UTC'"
_PART_KEEPING_OPS = frozenset({"cast", "try_cast", "add", "sub", "floordiv", "mod", "bins"})
_AVERAGES = frozenset({"mean", "median", "quantile", "decayed_mean"})


@dataclass(frozen=True, slots=True)
class Origins:
    """Finds the origins of converted expressions, given those of columns and features."""

    columns: Mapping[str, DType]
    column_quantities: Mapping[str, Quantity]
    features: Mapping[str, Quantity]

    def of(self, feature: Aggregation | Expr, measure: Callable[[Expr], Quantity]) -> Origin:
        """Returns a feature's origin and type. ``measure`` gives the unit of a map's key."""
        if isinstance(feature, Expr):
            return replace(self.trace(feature), dtype=self.dtype(feature))
        origin = Origin()
        if feature.of is not None and KINDS[feature.kind].returns_values:
            origin = self.trace(feature.of)
        elif feature.of is not None and feature.kind in _AVERAGES:
            origin = _only_part(self.trace(feature.of))
        group = Col(feature.group) if isinstance(feature.group, str) else feature.group
        keys = tuple(
            replace(measure(key), origin=self.of(key, measure))
            for key in (group, feature.of if feature.kind == "histogram" else None)
            if key is not None
        )
        return replace(origin, dtype=self.dtype(feature), keys=keys)

    def dtype(self, feature: Aggregation | Expr) -> DType:
        """Returns the type, or "" if an input is unknown or type checking will reject it."""
        with suppress(DefinitionError):
            if isinstance(feature, Aggregation):
                return output_dtype(without_previous(feature), self.columns)
            schema = {
                name: self.trace(Ref(name[1:])).dtype
                if name[0] == "@"
                else self.columns.get(name, "")
                for name in feature.names()
            }
            if all(schema.values()):
                (expr,) = without_previous(Aggregation("last", feature)).expressions()
                return infer_dtype(expr, schema)
        return ""

    def trace(self, expr: Expr) -> Origin:
        """Follows a value through the functions that pass it on. It does not infer the type."""
        if isinstance(expr, Col | Ref):
            quantities = self.features if isinstance(expr, Ref) else self.column_quantities
            return quantities[expr.name].origin if expr.name in quantities else Origin()
        if not isinstance(expr, Call):
            return Origin()
        if expr.op == "date":
            return Origin(zone=UTC_NAME, is_midnight=True, is_date=True)
        if expr.op == "truncate":
            name = _zone_name(expr) or UTC_NAME
            return Origin(zone=name, is_midnight=not _is_under_a_day(expr.params[0]))
        if expr.op == "strftime":
            return Origin(part=expr.op, part_zone=_zone_name(expr))
        if expr.op in FUNCTIONS and FUNCTIONS[expr.op].calendar is not None:
            time = expr.args[0]
            zone = _zone_name(time) if isinstance(time, Call) and time.op == "in_zone" else ""
            return Origin(part=expr.op, part_zone=zone)
        if expr.op in ("keys", "arg_max", "arg_min"):
            keys = self.trace(expr.args[0]).keys
            return replace(
                _only_part(keys[0].origin) if keys else Origin(),
                formatted_from=keys[0].origin.dtype if keys else "",
                is_in_text_order=expr.op == "keys" and _has_numbers(keys),
            )
        if shift := _as_shift(expr):
            return self.trace(shift[0])
        if unit_of(expr.op) is Unit.CAST and str(expr.params[0]).startswith("list<"):
            origin = self.trace(expr.args[0])
            return replace(
                _only_part(origin),
                is_in_text_order=origin.is_in_text_order,
                is_map_values=origin.is_map_values,
            )
        if expr.op in _PART_KEEPING_OPS and all(isinstance(arg, Lit) for arg in expr.args[1:]):
            return _only_part(self.trace(expr.args[0]))
        unit = unit_of(expr.op)
        if unit is Unit.KEEP or expr.op == "offset_by":
            origin = self.trace(expr.args[0])
            if expr.op not in ("reverse", "drop_nulls", "unique"):
                is_in_text_order = expr.op == "values" and _has_numbers(origin.keys)
                origin = replace(
                    origin, is_in_text_order=is_in_text_order, is_map_values=expr.op == "values"
                )
            is_entry = expr.op in ("get", "values") and self.dtype(expr.args[0]).startswith("map<")
            return replace(origin, keys=origin.keys[1:]) if is_entry else origin
        if unit in (Unit.SHARE, Unit.CHOOSE) and expr.op not in ("add", "sub", "mod"):
            origins = map(self.trace, expr.args[unit is Unit.CHOOSE :])
            return next(
                (o for o in origins if o.keys or o.zone or o.part or o.formatted_from), Origin()
            )
        return Origin()

    def check_local_times(self, feature: Aggregation | Expr, findings: Findings) -> None:
        """Warns where the start of a local period is treated as if it were one in UTC."""
        expressions = (feature,) if isinstance(feature, Expr) else feature.expressions()
        for call in (node for e in expressions for node in walk(e) if isinstance(node, Call)):
            shift = _as_shift(call)
            if not shift and not _reads_calendar_without_zone(call):
                continue
            origin = self.trace(shift[0] if shift else call.args[0])
            if origin.zone in ("", UTC_NAME):
                continue
            if not shift:
                findings.warn(
                    Finding(
                        "mixed-time-zones",
                        f"applies {call.op}() in UTC to a time that was truncated in another zone",
                        f"Put in_zone({origin.zone}) before {call.op}(), or in_zone('UTC') to "
                        "confirm.",
                    )
                )
            elif origin.is_midnight and any(map(_is_whole_days, walk(shift[1]))):
                findings.warn(
                    Finding(
                        "mixed-time-zones",
                        "shifts a local midnight by a multiple of 24 hours, which misses midnight "
                        "when clocks change",
                        f"Use calendar days: in_zone({origin.zone}).offset_by('-1d').",
                    )
                )


def _zone_name(call: Call) -> str:
    """Formats a calendar function's zone for messages, or returns "" if it has none."""
    if not call.args[1:]:
        return ""
    return repr(zone.value) if isinstance(zone := call.args[1], Lit) else "…"


def _only_part(origin: Origin) -> Origin:
    return Origin(part=origin.part, part_zone=origin.part_zone)


def _has_numbers(keys: tuple[Quantity, ...]) -> bool:
    return bool(keys) and keys[0].origin.dtype in ("int", "float")


def _as_shift(call: Call) -> tuple[Expr, Expr] | None:
    """Returns the time and the duration in what ``time ± duration`` is converted to."""
    match call:
        case Call("cast", (Call("add" | "sub", (Call("cast", (time,)), duration)),), ("time",)):
            return time, duration
    return None


def _reads_calendar_without_zone(call: Call) -> bool:
    if call.op in ("date", "truncate", "strftime", "offset_by"):
        return len(call.args) == 1
    return call.op in FUNCTIONS and FUNCTIONS[call.op].calendar is not None


def _is_under_a_day(period: object) -> bool:
    return isinstance(period, int) and period < DAY


def _is_whole_days(expr: Expr) -> bool:
    if isinstance(expr, DurationLit) and isinstance(expr.value, int | float):
        return is_multiple(abs(expr.value * expr.unit), DAY)
    return False
