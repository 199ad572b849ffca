"""The routes that followers call. They need a key with a ``follow/`` pattern, not a role."""

from __future__ import annotations

import shutil
import tempfile
from pathlib import Path
from typing import Annotated, Any

import orjson
from fastapi import Depends, Header, Request, Response
from fastapi import Path as PathParameter
from fastapi.concurrency import run_in_threadpool
from fastapi.responses import FileResponse, StreamingResponse
from starlette.background import BackgroundTask

from tondo.app.api.routing import Caller, PlatformDep, RouteGroup
from tondo.app.installation.home import Home
from tondo.app.operations.reading import (
    name_data,
    returns_data,
)
from tondo.app.serving.followers.results import FollowerState, LogReceipt, RefusalReceipt
from tondo.app.serving.followers.service import transfers
from tondo.app.serving.followers.service.heartbeats import receive_heartbeat
from tondo.app.serving.followers.service.messages import (
    FeatureRequest,
    Heartbeat,
    LookupReport,
    RefusalReport,
)
from tondo.app.serving.followers.service.permissions import follow_scope, registered_follower
from tondo.app.serving.followers.service.served_state import ServedState
from tondo.app.serving.followers.service.signatures import (
    NONCE_HEADER,
    SIGNATURE_HEADER,
    request_digest,
    sign_body,
    sign_frames,
)

routes = RouteGroup("Followers")


def _served_state(request: Request, platform: PlatformDep, who: Caller) -> ServedState:
    """Checks the key, and that this platform is the primary: a former one has outdated state."""
    follow_scope(platform, who)
    platform.require_primary()
    if not hasattr(request.app.state, "served"):
        request.app.state.served = ServedState(platform)
    served: ServedState = request.app.state.served
    return served


async def _request_digest(
    request: Request,
    nonce: Annotated[str, Header(alias=NONCE_HEADER, description="Part of the signature.")] = "",
) -> bytes:
    return request_digest(nonce, request.scope["path"], await request.body())


Served = Annotated[ServedState, Depends(_served_state)]
FollowerId = Annotated[str, PathParameter(pattern=r"^[0-9a-f]{32}$")]
RequestDigest = Annotated[bytes, Depends(_request_digest)]


@routes.add_scoped("POST", "/following/{follower}/heartbeats", result=FollowerState)
def heartbeat(
    served: Served, who: Caller, follower: FollowerId, request: Heartbeat, asked: RequestDigest
) -> Response:
    """Registers a follower or records its report, and returns what it should serve."""
    return _signed(served.platform.home, asked, receive_heartbeat(served, who, follower, request))


@routes.add_scoped("GET", "/following/{follower}/packages/{digest}", response_class=FileResponse)
@returns_data("download")
def download_package(served: Served, who: Caller, follower: FollowerId, digest: str) -> Response:
    """Downloads a followed model's package, with its features' functions, as a signed file."""
    platform, folder = served.platform, Path(tempfile.mkdtemp(prefix="tondo-package-"))
    try:
        record = registered_follower(platform, who, follower)
        file = transfers.write_package(platform, record, digest, folder)
    except BaseException:
        shutil.rmtree(folder)
        raise
    name_data(platform, f"Package/{digest}", f"follower {record.name}")
    return FileResponse(file, background=BackgroundTask(shutil.rmtree, folder))


@routes.add_scoped("POST", "/following/{follower}/features", response_class=StreamingResponse)
@returns_data("copy")
def download_features(
    served: Served, who: Caller, follower: FollowerId, request: FeatureRequest, asked: RequestDigest
) -> Response:
    """Streams the entities that a follower's copy of a view lacks, as signed MessagePack."""
    platform = served.platform
    record = registered_follower(platform, who, follower)
    frames = transfers.feature_frames(served, record, request)
    view = served.views(record.digests)[request.view]
    name_data(platform, f"FeatureView/{view.name}", f"follower {record.name}")
    content = sign_frames(platform.home.signing_key, asked, frames)
    return StreamingResponse(content, media_type="application/msgpack")


@routes.add_scoped("PUT", "/following/{follower}/predictions/{log}/{digest}", result=LogReceipt)
async def upload_predictions(
    served: Served,
    who: Caller,
    follower: FollowerId,
    log: str,
    digest: str,
    request: Request,
    asked: RequestDigest,
) -> Response:
    """Adds a follower's predictions to the lake. Repeating an upload has no effect."""
    platform = served.platform
    record = await run_in_threadpool(registered_follower, platform, who, follower)
    arguments = platform, record, log, digest, await request.body()
    return _signed(
        platform.home, asked, await run_in_threadpool(transfers.append_predictions, *arguments)
    )


@routes.add_scoped("POST", "/following/{follower}/refusals", result=RefusalReceipt)
def report_refusals(
    served: Served, who: Caller, follower: FollowerId, request: RefusalReport, asked: RequestDigest
) -> Response:
    """Adds the requests that a follower rejected to the audit log."""
    platform = served.platform
    record = registered_follower(platform, who, follower)
    return _signed(platform.home, asked, transfers.audit_refusals(platform, record, request))


@routes.add_scoped("POST", "/following/{follower}/lookups", result=RefusalReceipt)
def report_lookups(
    served: Served, who: Caller, follower: FollowerId, request: LookupReport, asked: RequestDigest
) -> Response:
    """Adds the feature lookups that a follower served to the audit log."""
    platform = served.platform
    record = registered_follower(platform, who, follower)
    return _signed(platform.home, asked, transfers.audit_lookups(platform, record, request))


def _signed(home: Home, asked: bytes, result: Any) -> Response:
    body = orjson.dumps(result)
    signature = sign_body(home.signing_key, asked, body)
    return Response(body, media_type="application/json", headers={SIGNATURE_HEADER: signature})
