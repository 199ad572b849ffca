"""Files of rows that are sent and received, and the results of work that takes long."""

from __future__ import annotations

import asyncio
from time import monotonic
from typing import Annotated

from fastapi import Query, Request
from fastapi.concurrency import run_in_threadpool
from fastapi.responses import FileResponse

from tondo.app.access.roles import Role
from tondo.app.api.routing import Caller, Installed, Routes
from tondo.app.installation.home import Home
from tondo.app.installation.jobs.work import Desk
from tondo.app.operations import files_and_work
from tondo.app.operations.declaring import Scope
from tondo.app.operations.results import UploadedFile, UploadedSize, WorkState

routes = Routes("Data")
_POLL_S = 0.25


@routes.add("POST", "/files", Role.VIEWER, Scope.CHOSEN)
async def send(
    platform: Installed,
    who: Caller,
    request: Request,
    name: Annotated[str, Query(description="Its extension determines the file type.")],
) -> UploadedFile:
    """Begins a file with the body of the request, and returns its id."""
    body = await request.body()
    return {"file": await run_in_threadpool(_desk(platform.home).receive, who.name, name, body)}


@routes.add("PATCH", "/files/{file}", Role.VIEWER, Scope.CHOSEN)
async def send_more(
    platform: Installed, who: Caller, request: Request, file: str, at: Annotated[int, Query(ge=0)]
) -> UploadedSize:
    """Adds the body to a file that has ``at`` bytes so far."""
    body = await request.body()
    return {"bytes": await run_in_threadpool(_desk(platform.home).extend, who.name, file, at, body)}


@routes.add("POST", "/folders", Role.VIEWER, Scope.CHOSEN)
def send_folder(
    platform: Installed,
    who: Caller,
    root: Annotated[str, Query(description="The relative path that the id stands for.")],
) -> UploadedFile:
    """Begins a folder of rows, whose id is used like a file's. `key=value` folders are columns."""
    return {"file": _desk(platform.home).receive_folder(who.name, root)}


@routes.add("PATCH", "/folders/{file}", Role.VIEWER, Scope.CHOSEN)
async def send_to_folder(
    platform: Installed,
    who: Caller,
    request: Request,
    file: str,
    path: Annotated[str, Query(description="A relative path that begins with the `root`.")],
    at: Annotated[int, Query(ge=0)] = 0,
) -> UploadedSize:
    """Adds the body to a file in a folder. The file has ``at`` bytes so far."""
    body, extend = await request.body(), _desk(platform.home).extend_folder
    return {"bytes": await run_in_threadpool(extend, who.name, file, path, at, body)}


@routes.add("GET", "/files/{file}", Role.VIEWER, Scope.CHOSEN, response_class=FileResponse)
def receive(platform: Installed, who: Caller, file: str) -> FileResponse:
    """A file that was sent, or that work has made."""
    return FileResponse(_desk(platform.home).file(who.name, file))


@routes.add("GET", "/work/{work}", Role.VIEWER, Scope.CHOSEN)
async def result(
    platform: Installed,
    who: Caller,
    work: str,
    wait: Annotated[float, Query(ge=0, le=60, description="Seconds to wait for the end.")] = 0,
) -> WorkState:
    """Whether work has ended, and its result or ``progress``. Its error, if any, is the answer."""
    over = monotonic() + wait
    while True:
        state = await run_in_threadpool(files_and_work.show_work, platform, who, work)
        if state["ended"] or monotonic() >= over:
            return state
        await asyncio.sleep(_POLL_S)


def _desk(home: Home) -> Desk:
    return Desk(home.work)
