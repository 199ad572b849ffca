"""Recovers the constructor arguments of a definition or a model, as a person would pass them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import MISSING, fields, replace
from typing import Any

from tondo.features.definitions.derivations import RayData, Select
from tondo.features.definitions.facts import ARRIVAL_COLUMN
from tondo.features.definitions.labels import Label
from tondo.features.definitions.sources import APPENDED_AT_COLUMN, Entity, Source
from tondo.features.definitions.views import FeatureView, RequestView, joined_views
from tondo.features.durations import SECOND, Duration
from tondo.features.errors import DefinitionError
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.expressions import Aggregated, Call, DurationLit
from tondo.training.definition.naive_rules import NaiveRules
from tondo.training.spine_definition import Spine
from tondo.training.writing.comparison import is_equal
from tondo.training.writing.spellings import python_time, python_type

_DURATIONS = frozenset(
    {"active_within", "after", "duplicates_within", "every", "expires_after", "fresh", "half_life"}
    | {"hop", "keep", "label_delay", "lag", "lateness", "load_limit", "lookback", "max_staleness"}
    | {"time_limit", "ttl", "wait", "within", "train", "validate", "test", "boundary"}
)
_TIMES = ("anchor", "complete_from", "complete_until")
_LISTS = ("event_id", "joins", "optional", "tags", "unique", "views")


def constructor_arguments(value: Any, **changes: Any) -> dict[str, Any]:
    """Returns a dataclass's arguments by name, without defaults. ``changes`` replace fields."""
    changes, arguments = _before_validation(value, changes) | changes, {}
    for field in (each for each in fields(value) if each.init):
        name, argument = field.name, changes.get(field.name, getattr(value, field.name))
        default = field.default if field.default_factory is MISSING else field.default_factory()
        if type(argument) is type(default) and is_equal(argument, default):
            continue
        if isinstance(argument, int) and not isinstance(argument, bool):
            if name in _DURATIONS and argument:
                argument = Duration(argument)
            elif name in _TIMES:
                argument = python_time(argument)
        is_list = name in _LISTS and isinstance(argument, tuple)
        arguments[name] = [*argument] if is_list else argument
    return arguments


def _before_validation(value: Any, changes: Mapping[str, Any]) -> dict[str, Any]:
    """Undoes what a constructor fills in or converts."""
    match value:
        case Entity():
            types = tuple(map(python_type, value.types)) or (str,)
            return {
                "key": _single(value.keys) or None,
                "type": types[0] if len({*types}) == 1 else types,
            }
        case Source():
            available_at = APPENDED_AT_COLUMN if value.stream else value.event_time
            is_topic = value.topic and value.stream == value.name
            return {
                "table": value.table if value.has_lake_table else "",
                "event_time": "" if value.has_facts else value.event_time,
                "available_at": "" if value.available_at == available_at else value.available_at,
                "schema": value.schema and _python_types(value.given_columns),
                "joins": [
                    each if each.key or each.role != each.view.name else each.view
                    for each in joined_views(value)
                ]
                or None,
                **({"stream": value.topic, "topic": None} if is_topic else {}),
            }
        case FeatureView():
            return {n: _restore_units(value, n) for n in ("features", "key") if n not in changes}
        case RequestView():
            features = changes.get("features") or _restore_units(value, "features")
            return {"request": _python_types(value.request), "features": features}
        case Label():
            is_renamed = any(key != column for key, column in value.keys.items())
            return {"on": value.keys if is_renamed else _single([*value.keys])}
        case Spine(table=Source() as source) if value.every and value.time == source.event_time:
            return {"time": ARRIVAL_COLUMN}
        case NaiveRules(entities) if entities:
            return {"entities": [*map(_single, entities)]}
        case Select(inputs=Mapping() as inputs) | RayData(inputs=Mapping() as inputs):
            if all(name == source.name for name, source in inputs.items()):
                return {"inputs": [*inputs.values()]}
    return {}


def _single(names: Sequence[str]) -> Sequence[str]:
    return names[0] if len(names) == 1 else names


def _python_types(columns: Mapping[str, str]) -> dict[str, Any]:
    return {name: python_type(dtype) for name, dtype in columns.items()}


def _restore_units(view: Any, field: str) -> Any:
    """Turns seconds back into durations such as ``days(1)``, if the view converts them again."""
    expressions = getattr(view, field)
    restored = {name: _unconverted(each) for name, each in expressions.items()}
    if not is_equal(restored, expressions):
        with suppress(DefinitionError):
            if is_equal(replace(view, **{field: restored}), view):
                return restored
    return expressions


def _unconverted(node: Any) -> Any:
    match node:
        case Aggregation():
            return node.map_expressions(_unconverted)
        case Aggregated(aggregation):
            return Aggregated(_unconverted(aggregation))
        case DurationLit(float(seconds)) if node.unit == SECOND and abs(seconds) < 1e12:
            return DurationLit(round(seconds * SECOND), "int")
        case Call(
            "cast",
            (
                Call(
                    "add" | "sub" as op, (Call("cast", (time,), ("int",)), DurationLit() as length)
                ),
            ),
            ("time",),
        ):
            return Call(op, (_unconverted(time), length))
        case Call(op, args, params):
            return Call(op, tuple(map(_unconverted, args)), params)
    return node
