"""HTTP routes for uploading the code that definitions refer to."""

from __future__ import annotations

from typing import Annotated, Any

from pydantic import BaseModel, ConfigDict, Field

from tondo.app.access.roles import Role
from tondo.app.api.routing import Caller, PlatformDep, RouteGroup
from tondo.app.installation.jobs.work import OperationStore
from tondo.app.operations.code_permission import authorize_code_upload
from tondo.app.operations.declaring import Scope
from tondo.app.projects.user_code.results import MissingBundleFiles, MissingBundles
from tondo.app.projects.user_code.service.access import CodeAccess
from tondo.app.projects.user_code.service.uploads import receive_bundle
from tondo.serving.errors import Forbidden

routes = RouteGroup("Resources")


class BundleDigests(BaseModel):
    """The digests of the code bundles in a request's definitions."""

    model_config = ConfigDict(extra="forbid")

    digests: Annotated[list[str], Field(max_length=20_000)]


class BundleUpload(BaseModel):
    """A code bundle. Send it without ``file`` first, to learn which data files are needed."""

    model_config = ConfigDict(extra="forbid")

    digest: str
    listing: Annotated[dict[str, Any], Field(description="Its `manifest`, `code` and `sizes`.")]
    file: Annotated[str, Field(description="The id of an upload of concatenated data files.")] = ""
    checksums: Annotated[list[str], Field(description="Those files' SHA-256, in order.")] = []


@routes.add("POST", "/code/missing", Role.VIEWER, Scope.CHOSEN)
def missing_code(platform: PlatformDep, who: Caller, request: BundleDigests) -> MissingBundles:
    """Returns the code bundles to upload before sending definitions that refer to them."""
    access = CodeAccess(platform, who)
    digests = [digest for digest in dict.fromkeys(request.digests) if not access.can_read(digest)]
    lost = sorted(access.known_digests & access.applied_digests & {*digests}) if digests else []
    try:
        authorize_code_upload(platform.settings, who, None)
    except Forbidden:
        return {"digests": digests, "lost": lost, "mayUpload": False}
    return {"digests": digests, "lost": lost, "mayUpload": True}


@routes.add("POST", "/code", Role.DEVELOPER, Scope.CHOSEN)
def send_code(platform: PlatformDep, who: Caller, request: BundleUpload) -> MissingBundleFiles:
    """Uploads a code bundle, which needs the permission to upload code.

    It expires after two days unless a definition that refers to it is applied.
    """
    platform.require_primary()
    file = OperationStore(platform.home.work).file(who.name, request.file) if request.file else None
    checksums = receive_bundle(
        platform, who, request.digest, request.listing, file, request.checksums
    )
    if file is not None:
        file.unlink(missing_ok=True)
    return {"checksums": checksums}
