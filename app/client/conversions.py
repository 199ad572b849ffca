"""Turns a method's arguments into the values of its operation's request.

A field names its conversion with ``Accepts``. A conversion gets the call and the argument.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import date, timedelta
from typing import TYPE_CHECKING, Any

from tondo.app.client.arguments import (
    family_name,
    format_duration_arg,
    format_range_arg,
    format_since_arg,
    format_time_arg,
    format_version_arg,
    is_definition,
    join_names,
    object_address,
    object_name,
    to_json_row,
)
from tondo.app.client.declarations import Parameter
from tondo.app.client.transport import as_documents
from tondo.app.errors import BadInput
from tondo.features.durations import as_duration, is_duration

if TYPE_CHECKING:
    from tondo.app.client.calls import Client


@dataclass(slots=True)
class RequestParts:
    """The arguments of an operation, the fields of its body, and its input files."""

    arguments: dict[str, Any] = field(default_factory=dict)
    fields: dict[str, Any] = field(default_factory=dict)
    files: dict[str, Any] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class _Argument:
    client: Client
    name: str
    value: Any
    others: Mapping[str, Any]


class _Fields(dict[str, Any]):
    """The value of an argument that fills several fields."""


def build_request(
    client: Client, parameters: Sequence[Parameter], arguments: Mapping[str, Any]
) -> RequestParts:
    """Converts the arguments that were passed. None stands for a parameter's default."""
    parts, several = RequestParts(), _Fields()
    places = {"argument": parts.arguments, "field": parts.fields, "file": parts.files}
    for each in parameters:
        value: Any = arguments.get(each.name)
        if value is None and not each.is_required:
            continue
        if each.kind == "format":
            value = {name: option for name, option in value.items() if option is not None}
        if each.conversion:
            value = _CONVERSIONS[each.conversion](_Argument(client, each.name, value, arguments))
        if isinstance(value, _Fields):
            several |= value
        else:
            places[each.place][each.key or each.name] = value
    parts.fields |= several
    return parts


def _time_or_lookback(argument: _Argument) -> str | None:
    is_length = isinstance(argument.value, timedelta) or is_duration(argument.value)
    return format_duration_arg(argument.value) if is_length else format_time_arg(argument.value)


def _day_count(argument: _Argument) -> Any:
    if is_duration(as_duration(argument.value)):
        raise BadInput("days= must be a number, not a duration", "For example, pass days=30.")
    return argument.value


def _names(argument: _Argument) -> list[Any]:
    if not hasattr(value := argument.value, "__iter__"):
        raise BadInput(f"{argument.name}={value!r} is not a list", "Pass a list of names.")
    return [value] if isinstance(value, str) else [*value]


def _source_or_draft(argument: _Argument) -> Any:
    if not is_definition(source := argument.value):
        return source
    resources = argument.client._load_objects([source]).resources
    return _Fields(source=source.name, definitions=as_documents(resources))


def _features_or_drafts(argument: _Argument) -> _Fields:
    from tondo.app.client.feature_arguments import feature_fields

    return _Fields(feature_fields(argument.value))


def _label(argument: _Argument) -> _Fields:
    from tondo.app.client.label_arguments import label_fields

    return _Fields(label_fields(argument.value, argument.others.get("project")))


def _periods(argument: _Argument) -> dict[str, str]:
    splits = argument.value
    if not (isinstance(splits, Mapping) and all(map(_is_period, splits.values()))):
        hint = "Pass splits={'train': (None, cutoff), 'test': (cutoff, None)}."
        raise BadInput(f"splits={splits!r} must map split names to time ranges", hint)
    return {
        name: f"{format_time_arg(start) or ''}..{format_time_arg(end) or ''}"
        for name, (start, end) in splits.items()
    }


def _is_period(period: object) -> bool:
    return isinstance(period, Collection) and not isinstance(period, str) and len(period) == 2


_CONVERSIONS: Mapping[str, Callable[[_Argument], Any]] = {
    "address": lambda each: object_address(each.value),
    "applied": lambda each: each.client._applied_name(each.value),
    "applied_features": lambda each: each.client._applied_features(each.value),
    "applied_or_new": lambda each: each.client._applied_name(each.value, create=True),
    "columns": lambda each: join_names(each.value),
    "day_count": _day_count,
    "duration": lambda each: format_duration_arg(each.value),
    "family": lambda each: family_name(each.value),
    "features_or_drafts": _features_or_drafts,
    "label": _label,
    "name": lambda each: object_name(each.value),
    "names": _names,
    "periods": _periods,
    "project": lambda each: as_documents(each.client._load([each.value])[0]),
    "range": lambda each: format_range_arg(each.value),
    "row": lambda each: to_json_row(each.name, each.value),
    "since": lambda each: format_since_arg(each.value),
    "source_or_draft": _source_or_draft,
    "table": lambda each: each.client._table_name(each.value),
    "text": lambda each: str(each.value),
    "texts": lambda each: [*map(str, _names(each))],
    "time": lambda each: format_time_arg(each.value),
    "time_or_date": lambda each: (
        each.value.isoformat() if type(each.value) is date else format_time_arg(each.value)
    ),
    "time_or_lookback": _time_or_lookback,
    "version": lambda each: format_version_arg(each.value),
}
