"""Operations that preview files and load them into the lake."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

from tondo.app.access.roles import ALL_PROJECTS, Identity, Role
from tondo.app.data.features.results.loading import FilePreview, IngestResult
from tondo.app.data.features.service.caller_features import build_caller_library
from tondo.app.data.features.service.ingest import ingest_source
from tondo.app.data.features.service.previews import preview_file
from tondo.app.errors import BadInput, usage
from tondo.app.installation.compose import Platform
from tondo.app.operations.declaring import Scope, file_field, operation
from tondo.app.operations.fields import (
    Accepts,
    Internal,
    Option,
    Request,
    doc,
)
from tondo.app.operations.permissions import require_role, require_visible, scope_to_caller
from tondo.app.operations.requests import DefinitionsField, FormatField, Written
from tondo.app.times import parse_time_range
from tondo.features.findings.finding import Finding, FindingData
from tondo.features.offline.ingest import ALL_TIME
from tondo.features.system.progress import ProgressCallback


class Preview(Request):
    """A request to preview a file."""

    rows: str = file_field(description="A file, a folder or a table.")
    written: FormatField = Written()
    source: Annotated[
        str | None,
        Accepts("source_or_draft", "str | Source | None"),
        doc("Parse the file with this source's schema. By default, one is suggested."),
        Option(metavar="SOURCE"),
    ] = None
    limit: Annotated[int, doc("The number of rows to show.", ge=1, le=100), Option("--rows")] = 3
    definitions: DefinitionsField = []


class InputFinding(FindingData):
    """A finding that the client has made about its files or frames."""


class Ingest(Request):
    """A request to load files into the lake.

    A non-empty ``sync`` marks the files as the source's complete, possibly edited data, and lists
    their names for use in hints. ``findings`` are those that the client has made about the input,
    such as files that it skipped.
    """

    rows: list[str] = file_field(min_length=1, description="The ids of uploaded files.")
    written: FormatField = Written()
    stream: Annotated[bool, doc("Send the rows through the source's event log.")] = False
    again: Annotated[bool, doc("Read a file even if it was loaded before.")] = False
    allow_duplicates: Annotated[
        bool, doc("Add rows without an id that equal stored rows.", alias="allow_duplicates")
    ] = False
    replace: Annotated[
        str | None,
        Accepts("range", "TimeRangeLike | None"),
        doc(
            "Replace all rows whose event time is in this range: a day in the source's time zone, "
            "`FROM/UNTIL`, or `all`."
        ),
        Option(metavar="RANGE"),
    ] = None
    sync: Annotated[list[str], Internal()] = []
    findings: Annotated[list[InputFinding], Internal()] = []
    definitions: DefinitionsField = []


@operation(
    "POST",
    "/previews",
    Role.VIEWER,
    Scope.CHOSEN,
    changes=False,
    python="preview(rows, source, *, project=definitions)",
)
def preview(
    platform: Platform, who: Identity, request: Preview, advance: ProgressCallback
) -> FilePreview:
    """Shows how a file would be parsed: columns, types, sample values and ambiguities."""
    advance("read", 0, 0)
    source = None
    if request.source is not None:
        name = scope_to_caller(platform, who).resolve_name("Source", request.source)
        if not request.definitions:
            require_visible(who, platform, {"source": name})
        source = build_caller_library(platform, who, request.definitions).source(name)
    return preview_file(platform, Path(request.rows), request.written.format, source, request.limit)


@operation(
    "POST",
    "/sources/{source}/rows",
    Role.DEVELOPER,
    noted="Source",
    python="_ingest(source, rows, *, project=definitions)",
)
def ingest(
    platform: Platform, who: Identity, source: str, request: Ingest, advance: ProgressCallback
) -> IngestResult:
    """Loads rows into a source's lake table."""
    if request.definitions:  # custom definitions could point the source at any table
        require_role(who, Role.OPERATOR, ALL_PROJECTS)
    library = build_caller_library(platform, who, request.definitions)
    zone = (
        request.written.format.zone
        or library.source(platform.resolve_name("Source", source)).format.zone
    )
    with usage():
        replace_range = ALL_TIME if request.replace == "all" else None
        if request.replace not in (None, "all"):
            replace_range = parse_time_range(str(request.replace), zone)
        if request.sync and (replace_range or request.stream or request.again):
            raise BadInput(
                "sync cannot be combined with replace, stream or again", "Pass only sync."
            )
        if replace_range is not None and request.stream:
            raise BadInput(
                "stream cannot be combined with replace", "Remove either stream or replace."
            )
    return ingest_source(
        platform,
        library,
        source,
        [Path(file) for file in request.rows],
        span=replace_range,
        stream=request.stream,
        again=request.again,
        allow_duplicates=request.allow_duplicates,
        findings=[Finding(**data) for data in request.findings],
        sync=request.sync,
        format=request.written.format,
        advance=advance,
    )
