"""Operations for uploading and previewing rows, and for managing background work."""

from __future__ import annotations

from typing import Annotated, Any

import orjson
from pydantic import BaseModel, ConfigDict, Field

from tondo.app.access.roles import Identity, Role
from tondo.app.errors import TondoError
from tondo.app.installation.audit_log.record import mark_recorded, try_record_change
from tondo.app.installation.compose import Platform
from tondo.app.installation.jobs.work import OperationStore
from tondo.app.operations.declaring import Scope, operation
from tondo.app.operations.reading import (
    name_data,
    returns_data,
)
from tondo.app.operations.results import CancelledWork, UploadedFile, WorkState
from tondo.features.reading.files import list_data_files
from tondo.features.reading.format import Format
from tondo.features.reading.preview import preview


class SentRows(BaseModel):
    """Rows to upload, as JSON objects."""

    model_config = ConfigDict(extra="forbid")

    rows: Annotated[list[dict[str, Any]], Field(min_length=1, max_length=10_000)]


@operation("POST", "/rows", Role.VIEWER, Scope.CHOSEN, changes=False)
def send_rows(platform: Platform, who: Identity, request: SentRows) -> UploadedFile:
    """Uploads rows as a temporary file and returns the file id. The file expires after a day."""
    text = orjson.dumps(request.rows)
    return {"file": OperationStore(platform.home.work).receive(who.name, "rows.json", text)}


@operation("GET", "/files/{file}/rows", Role.VIEWER, Scope.CHOSEN)
@returns_data("download")
def read_rows(
    platform: Platform,
    who: Identity,
    file: str,
    limit: Annotated[int, Field(ge=1, le=100)] = 100,
) -> list[dict[str, Any]]:
    """Returns the first rows of an uploaded file or an operation's output file."""
    path = OperationStore(platform.home.work).rows(who.name, file)
    name_data(platform, f"Work/{file}", "first rows")
    columns = preview(list_data_files([path])[0], Format(), None, limit).columns
    return [
        {column.name: column.values[row] for column in columns}
        for row in range(max((len(column.values) for column in columns), default=0))
    ]


@operation("GET", "/work/{work}/state", Role.VIEWER, Scope.CHOSEN)
def show_work(platform: Platform, who: Identity, work: str) -> WorkState:
    """Returns a background operation's progress or result, or its error if it failed."""
    store = OperationStore(platform.home.work)
    progress = store.progress(who.name, work)
    try:
        result = store.result(who.name, work)
    except TondoError as error:
        mark_recorded(error)  # the background operation failed, not this request
        raise
    is_finished = result is not None
    return {"ended": is_finished, "result": result, "progress": None if is_finished else progress}


@operation("DELETE", "/work/{work}", Role.VIEWER, Scope.CHOSEN, changes=False)
def cancel_work(platform: Platform, who: Identity, work: str) -> CancelledWork:
    """Cancels a running background operation."""
    if OperationStore(platform.home.work).cancel(who.name, work):
        try_record_change(platform, "Work", work, "cancel")
    return {"cancelled": work}
