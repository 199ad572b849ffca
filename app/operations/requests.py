"""Request models and fields shared by several operations."""

from __future__ import annotations

from typing import Annotated, Any, Literal

from tondo.app.errors import usage
from tondo.app.operations.fields import (
    Accepts,
    Internal,
    Option,
    Reason,
    Request,
    doc,
)
from tondo.app.times import parse_time
from tondo.features.reading.format import Format
from tondo.features.system.clock import Clock


class Written(Request):
    """File format options that override auto-detection. See ``tondo features preview``."""

    times: Annotated[
        str | None,
        doc("Time zone for naive timestamps, or unit for numeric timestamps (s, ms, us)."),
        Option(metavar="ZONE"),
    ] = None
    dates: Annotated[
        str | None,
        doc("The field order in dates such as 01/02/25: day-first, month-first or year-first."),
        Option(metavar="ORDER"),
    ] = None
    decimal: Annotated[str | None, doc("The decimal separator: . or ,"), Option(metavar="CHAR")] = (
        None
    )
    encoding: Annotated[
        str | None, doc("The encoding of a text file, such as cp1252."), Option(metavar="NAME")
    ] = None
    sheet: Annotated[str | None, doc("The workbook sheet to read."), Option(metavar="NAME")] = None

    @property
    def format(self) -> Format:
        """Converts these options to a ``Format``. Raises Usage if an option is invalid."""
        with usage():
            return Format(**self.model_dump())


OutputType = Annotated[Literal["parquet", "csv", "arrow"], Internal()]
"""The supported output file types. The client takes it from the file's name."""
FormatField = Annotated[Written, doc("Parsing options, such as `times`, the time zone.")]
DefinitionsField = Annotated[
    list[Any],
    doc("A project's definitions, to use instead of the applied ones.", max_length=20_000),
    Accepts("project", "str | Path | None"),
    Option("--project"),
]


def parse_cutoff(clock: Clock, until: str | None) -> int:
    """Parses a cutoff time as UTC µs, defaulting to now. Raises Usage if it is invalid."""
    with usage():
        return clock.now() if until is None else parse_time(until)


def parse_optional_time(text: str | None) -> int | None:
    """Parses a time as UTC microseconds, or returns None if it is empty."""
    return parse_time(text) if text else None


class VersionUndo(Request):
    """A rollback, with its reason. Repeating it changes nothing."""

    reason: Reason = ""
    from_version: Annotated[
        int | None,
        doc(
            "The version to undo. It is an error if a newer one has taken over.", alias="from", ge=1
        ),
    ] = None
    to_version: Annotated[
        int | None, doc("The earlier version to return to.", alias="to", ge=1)
    ] = None
