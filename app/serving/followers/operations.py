"""Operations that list and remove followers."""

from __future__ import annotations

from tondo.app.access.roles import Role
from tondo.app.access.signing import ensure_public_key
from tondo.app.installation.audit_log.record import PLATFORM_KIND
from tondo.app.installation.compose import Platform
from tondo.app.operations.declaring import Scope, operation
from tondo.app.serving.followers.results import ListedFollower, RemovedFollower, SigningKey
from tondo.app.serving.followers.service import listing


@operation("GET", "/followers", Role.VIEWER, python="followers()")
def followers(platform: Platform) -> list[ListedFollower]:
    """Lists the processes that follow deployments, with their versions, lag and problems."""
    return listing.list_followers(platform)


@operation(
    "DELETE",
    "/followers/{follower}",
    Role.OPERATOR,
    noted=PLATFORM_KIND,
    python="remove_follower(name=follower)",
)
def remove_follower(platform: Platform, follower: str) -> RemovedFollower:
    """Removes a follower, which then no longer raises alerts, and stops if it ever returns."""
    return listing.remove_follower(platform, follower)


@operation("GET", "/signing-key", Role.VIEWER, Scope.CHOSEN, python="signing_key() -> key")
def signing_key(platform: Platform) -> SigningKey:
    """Returns the public key that signs exported models and the responses to followers."""
    return {"key": ensure_public_key(platform.home.signing_key)}
