"""Parts of requests that the operations of several subjects share."""

from __future__ import annotations

from typing import Annotated, Any, Literal

from pydantic import BaseModel, ConfigDict, Field

from tondo.app.errors import usage
from tondo.app.times import read_moment
from tondo.features.reading.format import Format
from tondo.features.system.clock import Clock


class Written(BaseModel):
    """How a file is written, where that is not evident; see ``tondo features preview``."""

    model_config = ConfigDict(extra="forbid")

    times: str | None = None
    dates: str | None = None
    decimal: str | None = None
    encoding: str | None = None
    sheet: str | None = None

    @property
    def format(self) -> Format:
        """The same for the readers of files. Raises Usage."""
        with usage():
            return Format(**self.model_dump())


Type = Literal["parquet", "csv", "arrow"]
"""The types of files with results."""
Definitions = Annotated[
    list[Any],
    Field(max_length=20_000, description="Definitions to use instead of the applied ones."),
]


class Until(BaseModel):
    """The time up to which data counts, by default now."""

    model_config = ConfigDict(extra="forbid")

    until: str | None = None


def end_of(clock: Clock, until: str | None) -> int:
    """A time up to which data counts, by default now. Raises Usage."""
    with usage():
        return clock.now() if until is None else read_moment(until)


def optional_moment(text: str | None) -> int | None:
    """A time as UTC microseconds, or None without one."""
    return read_moment(text) if text else None
