"""Arguments of methods as operations take them."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any, TypedDict

from tondo.app.errors import BadInput
from tondo.app.times import written as written_time
from tondo.features.durations import MILLISECOND
from tondo.features.language.expressions import micros

Moment = datetime | str | int
"""A time: a datetime with its zone, RFC 3339 text, or UTC µs."""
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
    """Names as one text, with commas."""
    return names if isinstance(names, str) else ",".join(names)


def split_written(options: Mapping[str, Any]) -> dict[str, Any]:
    """The options as fields of a request, where ``written`` says how the rows are written."""
    written = {name: value for name, value in options.items() if name in Written.__annotations__}
    return {**{n: v for n, v in options.items() if n not in written}, "written": written}


def as_texts(values: Mapping[str, Any]) -> dict[str, str]:
    """Parameters of a run, which may be of any type."""
    return {name: str(value) for name, value in values.items()}


def time_text(moment: Moment | None) -> str | None:
    """A time as text; text stays as it is."""
    if moment is None or isinstance(moment, str):
        return moment
    return written_time(moment if isinstance(moment, int) else micros(moment))


def length_text(length: Length | None) -> str | None:
    """A length of time as text; text stays as it is."""
    if length is None or isinstance(length, str):
        return length
    exact = length if isinstance(length, int) else length // timedelta(microseconds=1)
    if exact % MILLISECOND:
        raise BadInput(f"{exact} µs is not a whole number of milliseconds", "Round it.")
    return f"{exact // MILLISECOND}ms"
