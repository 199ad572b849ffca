"""Request models and fields shared by several operations."""

from __future__ import annotations

from typing import Annotated, Any, Literal

from pydantic import BaseModel, ConfigDict, Field

from tondo.app.errors import usage
from tondo.app.times import parse_time
from tondo.features.reading.format import Format
from tondo.features.system.clock import Clock


class Written(BaseModel):
    """File format options that override auto-detection. See ``tondo features preview``."""

    model_config = ConfigDict(extra="forbid")

    times: str | None = None
    dates: str | None = None
    decimal: str | None = None
    encoding: str | None = None
    sheet: str | None = None

    @property
    def format(self) -> Format:
        """Converts these options to a ``Format``. Raises Usage if an option is invalid."""
        with usage():
            return Format(**self.model_dump())


OutputType = Literal["parquet", "csv", "arrow"]
"""The supported output file types."""
DefinitionsField = Annotated[
    list[Any],
    Field(max_length=20_000, description="Overrides the currently applied definitions."),
]


class Until(BaseModel):
    """A request with an optional cutoff time, which defaults to now."""

    model_config = ConfigDict(extra="forbid")

    until: str | None = None


def parse_cutoff(clock: Clock, until: str | None) -> int:
    """Parses a cutoff time as UTC µs, defaulting to now. Raises Usage if it is invalid."""
    with usage():
        return clock.now() if until is None else parse_time(until)


def parse_optional_time(text: str | None) -> int | None:
    """Parses a time as UTC microseconds, or returns None if it is empty."""
    return parse_time(text) if text else None


class VersionUndo(BaseModel):
    """A rollback, with its reason. Repeating it changes nothing."""

    model_config = ConfigDict(extra="forbid")

    reason: str = ""
    from_version: Annotated[
        int | None,
        Field(alias="from", ge=1, description="The version to roll back, if it is still current."),
    ] = None
    to_version: Annotated[
        int | None, Field(alias="to", ge=1, description="The earlier version to return to.")
    ] = None
