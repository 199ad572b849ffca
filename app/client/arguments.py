"""Arguments of methods as operations take them."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from datetime import date, datetime, timedelta
from decimal import Decimal
from os import PathLike
from pathlib import Path
from typing import Any, TypedDict, cast
from uuid import UUID

from tondo.app.errors import BadInput
from tondo.app.times import check_microseconds
from tondo.app.times import written as written_time
from tondo.features.durations import MILLISECOND, is_duration
from tondo.features.language.expressions import micros
from tondo.features.values.checks import how_to_write, lacks_unit

Moment = datetime | str | int
"""A time: a datetime with its zone, RFC 3339 text, or UTC µs."""
Span = date | str | tuple[date | Moment, date | Moment]
"""A range of time: a UTC day, text such as ``FROM/UNTIL``, or its start and its excluded end."""
Length = timedelta | str | int
"""A length of time: a timedelta, text such as ``7d``, or µs."""


class Written(TypedDict, total=False):
    """The format of rows, where it is not evident: the options of commands that read files."""

    times: str
    dates: str
    decimal: str
    encoding: str
    sheet: str


class Rows(Written, total=False):
    """Rare options of joins, and how the rows are written."""

    label_id: str
    unlabelled: str
    project: str | Path | None


def joined(names: str | Iterable[str]) -> str:
    """Names as one text, with commas. Raises BadInput for anything but names."""
    is_one = isinstance(names, str) or not isinstance(names, Iterable)
    parts: list[object] = [names] if is_one else list(names)
    for part in parts:
        if not isinstance(part, str):
            hint = "Pass names as text, such as 'view:feature' or ['view:*']."
            raise BadInput(f"expected a name, not a value of type {type(part).__name__}", hint)
    return ",".join(map(str, parts))


def json_row(name: str, row: Any) -> dict[str, Any]:
    """Keys or request fields as JSON values, from a mapping, a series or a table of one row."""
    from tondo.features.frames.frame import read_row

    if isinstance(row, Mapping):  # an array or a series with one element stands for that
        row = {key: value.item() if _is_single(value) else value for key, value in row.items()}
    values = {} if row is None else read_row(name, row)
    return {key: _whole(_json_value(f"{name}[{key!r}]", value)) for key, value in values.items()}


def _is_single(value: Any) -> bool:
    is_time = getattr(getattr(value, "dtype", None), "kind", "") in ("m", "M")
    return hasattr(value, "item") and getattr(value, "shape", ()) == (1,) and not is_time


def _whole(value: Any) -> Any:
    """A whole number as an int, which float fields take too: pandas often has floats for ints."""
    is_whole = isinstance(value, float) and value.is_integer() and abs(value) < 2**53
    return int(value) if is_whole and str(value) != "-0.0" else value


def _json_value(place: str, value: Any) -> Any:
    if isinstance(value, list):
        return [_json_value(place, item) for item in value]
    if isinstance(value, dict):
        return {key: _json_value(place, item) for key, item in value.items()}
    if isinstance(value, date):
        return value.isoformat()
    if isinstance(value, Decimal):
        return int(value) if value.is_finite() and value == int(value) else float(value)
    if isinstance(value, UUID):
        return str(value)
    if value is None or isinstance(value, str | int | float):
        return value
    if hasattr(value, "tolist"):  # a tensor or a series
        return _json_value(place, value.tolist())
    what = f"{place} is {value!r:.80}, which features cannot read"
    raise BadInput(what, "Use a number, text, a time, a list of them, or None.")


def split_written(options: Mapping[str, Any]) -> dict[str, Any]:
    """The options as fields of a request, where ``written`` says how the rows are written."""
    written = {name: value for name, value in options.items() if name in Written.__annotations__}
    return {**{n: v for n, v in options.items() if n not in written}, "written": written}


def as_texts(values: Mapping[str, Any]) -> dict[str, str]:
    """Parameters of a run, which may be of any type."""
    return {name: str(value) for name, value in values.items()}


def span_text(span: Span | None) -> str | None:
    """A range of time as text; text stays as it is. Raises BadInput for other values."""
    if span is None or isinstance(span, str):
        return span
    if _is_day(span):
        return str(span)
    if isinstance(span, tuple | list) and len(span) == 2 and None not in span:
        return "/".join(str(end if _is_day(end) else time_text(cast(Moment, end))) for end in span)
    hint = "Use a day, such as date(2025, 3, 1), or a pair of days or times: (start, end)."
    raise BadInput(f"{span!r} is not a time range", hint)


def _is_day(value: object) -> bool:
    return isinstance(value, date) and not isinstance(value, datetime)


def time_text(moment: Moment | None) -> str | None:
    """A time as text; text stays as it is."""
    if moment is None or isinstance(moment, str):
        return moment
    from tondo.features.frames.values import python_value

    value = python_value(moment)
    if not isinstance(value, datetime | int):
        hint = "Use a datetime with its time zone, or text such as 2025-03-01T00:00:00Z."
        raise BadInput(f"{moment!r} is not a time", hint)
    return written_time(check_microseconds(value) if isinstance(value, int) else micros(value))


def since_text(since: datetime | Length) -> str:
    """The start of a period that lasts until now, given as a time or as its length."""
    return (time_text(since) if isinstance(since, date) else length_text(since)) or ""


def length_text(length: Length | None) -> str | None:
    """A length of time as text; text stays as it is."""
    if length is None or isinstance(length, str):
        return length
    from tondo.features.frames.values import python_value

    value = python_value(length)
    if not (isinstance(value, timedelta | int) or is_duration(value)):
        raise BadInput(f"{length!r} is not a length of time", "Use a timedelta, or text like 7d.")
    if isinstance(value, int) and not is_duration(value) and lacks_unit(value):
        raise BadInput(f"the length {value} has no unit", how_to_write(value, as_text=True))
    exact = value // timedelta(microseconds=1) if isinstance(value, timedelta) else round(value)
    if exact % MILLISECOND:
        raise BadInput(f"{exact} µs is not a whole number of milliseconds", "Round it.")
    return f"{exact // MILLISECOND}ms"


class WrongType(BadInput, TypeError):
    """An argument has the wrong type. Programs that catch TypeError keep working."""


def project_paths(arguments: Iterable[object]) -> list[Path]:
    """The paths of projects or files, each given as an argument of its own or in a list."""
    paths = []
    for argument in arguments:
        if isinstance(argument, list | tuple):
            paths += project_paths(argument)
        elif isinstance(argument, str | PathLike):
            paths.append(Path(argument))
        else:
            raise WrongType(f"{argument!r:.60} is not a path", "Pass the project's directory.")
    return paths
