"""Converts Python API arguments to the formats that operations accept."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Mapping, Sequence
from datetime import date, datetime, timedelta
from decimal import Decimal
from math import isnan
from os import PathLike
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeGuard, cast
from uuid import UUID

from tondo.app.errors import BadInput
from tondo.app.times import check_microseconds
from tondo.app.times import format_time as written_time
from tondo.features.durations import MILLISECOND, is_duration
from tondo.features.findings.reporting import warn_once_about_nan
from tondo.features.values.checks import duration_hint, lacks_unit
from tondo.features.values.rows import not_a_row_error
from tondo.features.values.timestamps import to_epoch_micros

if TYPE_CHECKING:
    from tondo.features.definitions.views import Definition
    from tondo.training.canvas import CanvasModel

_PLAIN_TYPES = (type(None), bool, int, float, str, date, datetime, timedelta, UUID)

TimestampLike = datetime | str | int
"""A timestamp: a timezone-aware datetime, an RFC 3339 string, or UTC µs."""
TimeRangeLike = date | str | tuple[date | TimestampLike, date | TimestampLike]
"""A time range: a day, a ``FROM/UNTIL`` string, or a (start, exclusive end) pair."""
DurationLike = timedelta | str | int
"""A duration: a timedelta, a string such as ``7d``, or µs."""
type VersionLike = str | Mapping[str, Any] | CanvasModel
"""A model version: ``FAMILY[:VERSION|@ALIAS]``, a run's result, or a model for its family."""


def join_names(names: str | Iterable[str]) -> str:
    """Joins names with commas. Raises BadInput if a name is not a string."""
    is_scalar = isinstance(names, str) or not isinstance(names, Iterable)
    parts: list[object] = [names] if is_scalar else list(names)
    for part in parts:
        if not isinstance(part, str):
            hint = "Pass names as strings, such as 'view:feature' or ['view:*']."
            raise BadInput(f"expected a name, not a value of type {type(part).__name__}", hint)
    return ",".join(map(str, parts))


def to_json_row(name: str, row: Any) -> dict[str, Any]:
    """Converts a mapping, series or single-row table to a JSON-serializable dict."""
    if isinstance(row, Mapping):  # an array or a series with one element becomes a scalar
        row = {
            key: value.item() if _is_singleton_array(value) else value for key, value in row.items()
        }
    values = {} if row is None else _read_row(name, row)
    return {
        key: _int_if_whole(_to_json_value(f"{name}[{key!r}]", value))
        for key, value in values.items()
    }


def has_frame(*arguments: Any) -> bool:
    """Whether an argument is a table. Plain rows import neither NumPy nor Arrow."""
    if all(each is None or isinstance(each, Mapping | Sequence) for each in arguments):
        return False
    from tondo.app.client.frame_requests import is_frame

    return any(map(is_frame, arguments))


def _read_row(name: str, row: Any) -> Mapping[str, Any]:
    if not _is_plain(row):
        from tondo.features.frames.frame import read_row

        return read_row(name, row)
    if not isinstance(row, dict):
        raise not_a_row_error(name, row)
    for column, value in row.items():
        if isinstance(value, float) and isnan(value):
            warn_once_about_nan(name, column)
    return row


def _python_value(value: Any) -> Any:
    if _is_plain(value):
        return value
    from tondo.features.frames.values import python_value

    return python_value(value)


def _is_plain(value: Any) -> bool:
    """Whether a value needs no conversion, and so neither NumPy nor Arrow."""
    if type(value) is dict:
        return all(type(key) is str and _is_plain(item) for key, item in value.items())
    if type(value) in (list, tuple):
        return all(map(_is_plain, value))
    return type(value) in _PLAIN_TYPES or (type(value) is Decimal and not value.is_nan())


def _is_singleton_array(value: Any) -> bool:
    is_time = getattr(getattr(value, "dtype", None), "kind", "") in ("m", "M")
    return hasattr(value, "item") and getattr(value, "shape", ()) == (1,) and not is_time


def _int_if_whole(value: Any) -> Any:
    """Converts a whole float to an int, because pandas often stores integers as floats."""
    is_integral = isinstance(value, float) and value.is_integer() and abs(value) < 2**53
    return int(value) if is_integral and str(value) != "-0.0" else value


def _to_json_value(path: str, value: Any) -> Any:
    if isinstance(value, list | tuple):
        return [_to_json_value(path, item) for item in value]
    if isinstance(value, dict):
        return {key: _to_json_value(path, item) for key, item in value.items()}
    if isinstance(value, date):
        return value.isoformat()
    if isinstance(value, Decimal):
        return int(value) if value.is_finite() and value == int(value) else float(value)
    if isinstance(value, UUID):
        return str(value)
    if value is None or isinstance(value, str | int | float):
        return value
    if hasattr(value, "tolist"):  # a tensor or a series
        return _to_json_value(path, value.tolist())
    message = f"{path} has an unsupported type for a feature input: {value!r:.80}"
    raise BadInput(message, "Use a number, a string, a datetime, a list of these, or None.")


def stringify_values(values: Mapping[str, Any]) -> dict[str, str]:
    """Converts a run's parameter values to strings."""
    return {name: str(value) for name, value in values.items()}


def is_model(value: object) -> TypeGuard[CanvasModel]:
    """Whether a value is a model. This imports nothing: without its module, there are no models."""
    module = sys.modules.get("tondo.training.canvas")
    return module is not None and isinstance(value, module.CanvasModel)


def family_name(model: str | CanvasModel) -> str:
    """Returns a model's family. Names pass through."""
    return model.family if is_model(model) else cast(str, model)


def is_definition(value: object) -> TypeGuard[Definition]:
    """Whether a value is an entity, a source, a view or a service."""
    if "tondo.features.definitions.sources" not in sys.modules:
        return False
    from tondo.features.definitions.views import Definition

    return isinstance(value, Definition)


def flatten(arguments: Sequence[Any]) -> list[Any]:
    """Flattens arguments that were passed one by one or in lists."""
    lists = (flatten(each) if isinstance(each, list | tuple) else [each] for each in arguments)
    return [item for items in lists for item in items]


def object_name(value: str | Definition | CanvasModel) -> str:
    """Returns the name of a definition or a model, whether or not it is applied."""
    return value.name if is_definition(value) else family_name(value)  # type: ignore[arg-type]


def object_address(value: str | Definition | CanvasModel) -> str:
    """Returns an object's ``Kind/name``. Strings pass through."""
    if is_model(value):
        return f"ModelFamily/{value.family}"
    return f"{type(value).__name__}/{value.name}" if is_definition(value) else cast(str, value)


def format_version_arg(version: VersionLike) -> str:
    """Returns the version that a result names, or a model's family. Strings pass through."""
    if not isinstance(version, Mapping):
        return family_name(version)
    family, number = version.get("family") or version.get("model"), version.get("version")
    if isinstance(number, str):  # already a reference, as in a comparison's rows
        return number
    if not (family and number):
        subject = f"run {version['run']}" if "run" in version else "this result"
        raise BadInput(
            f"{subject} has no model version",
            "Pass a finished training run. A backtest or a run on a sample registers no version.",
        )
    return f"{family}:{number}"


def format_range_arg(time_range: TimeRangeLike | None) -> str | None:
    """Formats a time range argument as a string, or returns a string argument unchanged.

    Raises BadInput for unsupported values.
    """
    if time_range is None or isinstance(time_range, str):
        return time_range
    if _is_date(time_range):
        return str(time_range)
    if isinstance(time_range, tuple | list) and len(time_range) == 2 and None not in time_range:
        return "/".join(
            str(end if _is_date(end) else format_time_arg(cast(TimestampLike, end)))
            for end in time_range
        )
    hint = "Pass a date, such as date(2025, 3, 1), or a (start, end) pair of dates or timestamps."
    raise BadInput(f"{time_range!r} is not a valid time range", hint)


def _is_date(value: object) -> bool:
    return isinstance(value, date) and not isinstance(value, datetime)


def format_time_arg(timestamp: TimestampLike | None) -> str | None:
    """Formats a timestamp as RFC 3339. Strings and None pass through."""
    if timestamp is None or isinstance(timestamp, str):
        return timestamp
    value = _python_value(timestamp)
    if isinstance(value, bool) or not isinstance(value, datetime | int):
        hint = "Pass a timezone-aware datetime or a string such as 2025-03-01T00:00:00Z."
        raise BadInput(f"{timestamp!r} is not a valid timestamp", hint)
    return written_time(
        check_microseconds(value) if isinstance(value, int) else to_epoch_micros(value)
    )


def format_since_arg(since: datetime | DurationLike) -> str:
    """Formats a ``since`` argument, which is either a timestamp or a lookback duration."""
    return (format_time_arg(since) if isinstance(since, date) else format_duration_arg(since)) or ""


def format_duration_arg(duration: DurationLike | None) -> str | None:
    """Formats a duration as a string in milliseconds. Returns strings and None unchanged."""
    if duration is None or isinstance(duration, str):
        return duration
    value = _python_value(duration)
    if isinstance(value, bool) or not (isinstance(value, timedelta | int) or is_duration(value)):
        raise BadInput(f"{duration!r} is not a duration", "Use a timedelta or a string such as 7d.")
    if isinstance(value, int) and not is_duration(value) and lacks_unit(value):
        raise BadInput(f"the duration {value} has no unit", duration_hint(value, as_text=True))
    duration_us = (
        value // timedelta(microseconds=1) if isinstance(value, timedelta) else round(value)
    )
    if duration_us % MILLISECOND:
        raise BadInput(
            f"{duration_us} µs is not a whole number of milliseconds", "Round the duration."
        )
    return f"{duration_us // MILLISECOND}ms"


def format_durations_arg(durations: DurationLike | Sequence[DurationLike]) -> list[str | None]:
    """Formats a list of durations, or a single one."""
    if isinstance(durations, str) or not isinstance(durations, Iterable):
        return [format_duration_arg(durations)]
    return [*map(format_duration_arg, durations)]


class WrongType(BadInput, TypeError):
    """Raised for an argument of the wrong type."""


def project_paths(arguments: Iterable[object]) -> list[Path]:
    """Flattens project or file paths that were passed individually or in lists."""
    paths = []
    for argument in arguments:
        if isinstance(argument, list | tuple):
            paths += project_paths(argument)
        elif isinstance(argument, str | PathLike):
            paths.append(Path(argument))
        else:
            raise WrongType(f"{argument!r:.60} is not a path", "Pass the project's directory.")
    return paths
