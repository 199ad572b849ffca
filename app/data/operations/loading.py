"""Operations that preview files and load them into the lake."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

from pydantic import BaseModel, ConfigDict, Field

from tondo.app.access.roles import EVERYWHERE, Identity, Role
from tondo.app.data.results.loading import FilePreview, IngestResult
from tondo.app.data.service.caller_features import library_for
from tondo.app.data.service.ingest import put_in
from tondo.app.data.service.previews import preview_file
from tondo.app.errors import BadInput, usage
from tondo.app.installation.compose import Platform
from tondo.app.operations.declaring import Scope, operation, sent_file
from tondo.app.operations.permissions import of_caller, refuse_without, seen
from tondo.app.operations.requests import Definitions, Written
from tondo.app.times import read_span
from tondo.features.offline.ingest import ALL_TIME
from tondo.features.system.progress import Advance


class Preview(BaseModel):
    """A file to read, for a source or with a suggested schema."""

    model_config = ConfigDict(extra="forbid")

    rows: str = sent_file(description="The id of a file.")
    written: Written = Written()
    source: str | None = None
    limit: Annotated[int, Field(ge=1, le=100, description="How many rows to show.")] = 3
    definitions: Definitions = []


class Ingest(BaseModel):
    """Rows to load into the lake; ``replace`` is a range of event time whose rows they replace.

    It can also be ``all``. ``sync`` says that they are all files of the source, which may have been
    edited since they were loaded; it has their names, for hints.
    """

    model_config = ConfigDict(extra="forbid")

    rows: list[str] = sent_file(min_length=1, description="The ids of files.")
    written: Written = Written()
    stream: bool = False
    again: bool = False
    replace: str | None = None
    sync: list[str] = []
    definitions: Definitions = []


@operation("POST", "/previews", Role.VIEWER, Scope.CHOSEN, changes=False)
def preview(platform: Platform, who: Identity, request: Preview, advance: Advance) -> FilePreview:
    """Shows how a file would be read: columns, types, first values, and what is unclear."""
    advance("read", 0, 0)
    source = None
    if request.source is not None:
        name = of_caller(platform, who).called("Source", request.source)
        if not request.definitions:
            seen(who, platform, {"source": name})
        source = library_for(platform, who, request.definitions).source(name)
    return preview_file(platform, Path(request.rows), request.written.format, source, request.limit)


@operation("POST", "/sources/{source}/rows", Role.DEVELOPER, noted="Source")
def ingest(
    platform: Platform, who: Identity, source: str, request: Ingest, advance: Advance
) -> IngestResult:
    """Loads rows into the lake table of a source."""
    if request.definitions:  # they could name any table for the source
        refuse_without(who, Role.OPERATOR, EVERYWHERE)
    with usage():
        span = ALL_TIME if request.replace == "all" else None
        if request.replace not in (None, "all"):
            span = read_span(str(request.replace))
        if request.sync and (span or request.stream or request.again):
            raise BadInput(
                "sync decides how rows are loaded", "Leave out replace, stream and again."
            )
        if span is not None and request.stream:
            raise BadInput("a stream cannot replace rows", "Leave out stream or replace.")
    return put_in(
        platform,
        library_for(platform, who, request.definitions),
        source,
        [Path(file) for file in request.rows],
        span=span,
        stream=request.stream,
        again=request.again,
        sync=request.sync,
        format=request.written.format,
        advance=advance,
    )
