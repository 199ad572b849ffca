"""Decides what a caller may follow: everything for operators, and a key's ``follow/`` patterns."""

from __future__ import annotations

from dataclasses import dataclass
from fnmatch import fnmatchcase

from tondo.app.access.roles import ALL_PROJECTS, Identity, Role
from tondo.app.errors import NotFound
from tondo.app.installation.compose import Platform
from tondo.app.installation.follower_registry import Follower, FollowerRegistry
from tondo.serving.errors import Forbidden
from tondo.serving.web.access import FOLLOW_KIND
from tondo.serving.web.project_keys import display_patterns, matches_project_scope


@dataclass(frozen=True, slots=True)
class FollowScope:
    """The deployments and chains that a caller may follow; all of ``project``, if it is set."""

    actor: str
    patterns: tuple[str, ...]
    project: str = ""

    def allows(self, name: str, project: str | None = None) -> bool:
        """Whether the caller may follow a resource. Omit ``project`` if it does not exist."""
        resource = f"{FOLLOW_KIND}/{name}"
        if self.project:
            is_in_project = project in (None, self.project)
            return is_in_project and matches_project_scope(self.project, resource, self.patterns)
        return any(fnmatchcase(resource, pattern) for pattern in self.patterns)

    def refusal(self, name: str) -> Forbidden:
        """Returns the error for a resource that the caller may not follow."""
        return Forbidden(
            f"{self.actor} may not follow {name}",
            f"Create a key for it: tondo keys create NAME --only {FOLLOW_KIND}/{name}",
        )


def follow_scope(platform: Platform, caller: Identity) -> FollowScope:
    """Returns what a caller may follow. Raises Forbidden if that is nothing."""
    if caller.may(Role.OPERATOR, ALL_PROJECTS):
        return FollowScope(caller.name, (f"{FOLLOW_KIND}/*",))
    for key in platform.keys().list():
        patterns = tuple(p for p in display_patterns(key.only) if p.startswith(f"{FOLLOW_KIND}/"))
        if patterns and key.identity.name == caller.name:
            return FollowScope(caller.name, patterns, key.project)
    raise FollowScope(caller.name, ()).refusal("DEPLOYMENT")


def registered_follower(platform: Platform, caller: Identity, follower_id: str) -> Follower:
    """Returns the caller's follower. Raises NotFound before its first heartbeat."""
    scope = follow_scope(platform, caller)
    follower = FollowerRegistry(platform.home).find(follower_id)
    if follower is None or follower.is_removed or follower.actor != caller.name:
        raise NotFound("follower not found", "A follower must send a heartbeat first.")
    for name in follower.report["deployments"]:  # a new key may have the name of a revoked one
        if not scope.allows(name):
            raise scope.refusal(name)
    return follower
