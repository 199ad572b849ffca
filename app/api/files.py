"""Routes for uploading and downloading data files, and for polling background work."""

from __future__ import annotations

import asyncio
from time import monotonic
from typing import Annotated

from fastapi import Query, Request
from fastapi.concurrency import run_in_threadpool
from fastapi.responses import FileResponse

from tondo.app.access.roles import Role
from tondo.app.api.routing import Caller, PlatformDep, RouteGroup
from tondo.app.installation.home import Home
from tondo.app.installation.jobs.work import OperationStore
from tondo.app.operations import files_and_work
from tondo.app.operations.declaring import Scope
from tondo.app.operations.reading import (
    name_data,
    returns_data,
)
from tondo.app.operations.results import UploadedFile, UploadedSize, WorkState

routes = RouteGroup("Data")
_POLL_INTERVAL_S = 0.25


@routes.add("POST", "/files", Role.VIEWER, Scope.CHOSEN)
async def send(
    platform: PlatformDep,
    who: Caller,
    request: Request,
    name: Annotated[str, Query(description="File name; its extension determines the format.")],
) -> UploadedFile:
    """Uploads the request body as a new file and returns the file's id."""
    body = await request.body()
    return {
        "file": await run_in_threadpool(
            _operation_store(platform.home).receive, who.name, name, body
        )
    }


@routes.add("PATCH", "/files/{file}", Role.VIEWER, Scope.CHOSEN)
async def send_more(
    platform: PlatformDep, who: Caller, request: Request, file: str, at: Annotated[int, Query(ge=0)]
) -> UploadedSize:
    """Appends the request body to an uploaded file at byte offset ``at``."""
    body = await request.body()
    return {
        "bytes": await run_in_threadpool(
            _operation_store(platform.home).extend, who.name, file, at, body
        )
    }


@routes.add("POST", "/folders", Role.VIEWER, Scope.CHOSEN)
def send_folder(
    platform: PlatformDep,
    who: Caller,
    root: Annotated[str, Query(description="The folder's relative path.")],
) -> UploadedFile:
    """Starts a folder upload, and returns an id that works like a file id.

    Subfolders named `key=value` become columns.
    """
    return {"file": _operation_store(platform.home).start_folder_upload(who.name, root)}


@routes.add("PATCH", "/folders/{file}", Role.VIEWER, Scope.CHOSEN)
async def send_to_folder(
    platform: PlatformDep,
    who: Caller,
    request: Request,
    file: str,
    path: Annotated[str, Query(description="A relative path that starts with `root`.")],
    at: Annotated[int, Query(ge=0)] = 0,
) -> UploadedSize:
    """Appends the request body to a file in an uploaded folder at byte offset ``at``."""
    body, extend_folder = await request.body(), _operation_store(platform.home).append_folder_chunk
    return {"bytes": await run_in_threadpool(extend_folder, who.name, file, path, at, body)}


@routes.add("GET", "/files/{file}", Role.VIEWER, Scope.CHOSEN, response_class=FileResponse)
@returns_data("download")
def receive(platform: PlatformDep, who: Caller, file: str) -> FileResponse:
    """Downloads an uploaded file, or the output of background work."""
    name_data(platform, f"Work/{file}")
    return FileResponse(_operation_store(platform.home).file(who.name, file))


@routes.add("GET", "/work/{work}", Role.VIEWER, Scope.CHOSEN)
async def result(
    platform: PlatformDep,
    who: Caller,
    work: str,
    wait: Annotated[float, Query(ge=0, le=60, description="Seconds to wait for completion.")] = 0,
) -> WorkState:
    """Returns a background operation's progress or result, or its error if it failed."""
    deadline = monotonic() + wait
    while True:
        state = await run_in_threadpool(files_and_work.show_work, platform, who, work)
        if state["ended"] or monotonic() >= deadline:
            return state
        await asyncio.sleep(_POLL_INTERVAL_S)


def _operation_store(home: Home) -> OperationStore:
    return OperationStore(home.work)
