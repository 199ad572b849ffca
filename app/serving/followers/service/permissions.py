"""Decides what a caller may follow: everything for operators, and a key's ``follow/`` patterns."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass, replace

from tondo.app.access.roles import ALL_PROJECTS, Identity, Role
from tondo.app.catalog.resources import Resource
from tondo.app.errors import NotFound
from tondo.app.installation.compose import Platform
from tondo.app.installation.follower_registry import Follower, FollowerRegistry
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.serving.followers.service.served_state import ServedState
from tondo.serving.errors import Forbidden
from tondo.serving.web.access import FOLLOW_KIND
from tondo.serving.web.project_keys import KeyScope

_FOLLOWED_KINDS = ("Deployment", "Chain")


@dataclass(frozen=True, slots=True)
class FollowScope:
    """The deployments and chains that a caller may follow."""

    actor: str
    key: KeyScope

    def find_resources(
        self, platform: MetadataStores, references: Collection[str]
    ) -> dict[str, Resource | None]:
        """Looks up deployments and chains. Raises Forbidden if one is outside the scope."""
        resources = dict[str, Resource | None]()
        with platform.catalog() as catalog:
            for name in references:
                stored = (catalog.find(kind, name) for kind in _FOLLOWED_KINDS)
                resource = resources[name] = next((s.resource for s in stored if s), None)
                is_foreign = resource is not None and not self.key.includes(resource.project)
                if is_foreign or not self.key.matches(f"{FOLLOW_KIND}/{name}"):
                    raise _refusal(self.actor, name)
        return resources


def follow_scope(platform: MetadataStores, caller: Identity) -> FollowScope:
    """Returns what a caller may follow. Raises Forbidden if that is nothing."""
    if caller.may(Role.OPERATOR, ALL_PROJECTS):
        return FollowScope(caller.name, KeyScope())
    for key in platform.keys().list():
        patterns = tuple(p for p in key.scope.patterns if p.startswith(f"{FOLLOW_KIND}/"))
        if patterns and key.identity.name == caller.name:
            return FollowScope(caller.name, replace(key.scope, patterns=patterns))
    raise _refusal(caller.name, "DEPLOYMENT")


def registered_follower(platform: Platform, caller: Identity, follower_id: str) -> Follower:
    """Returns the caller's follower. Raises NotFound before its first heartbeat."""
    scope = follow_scope(platform, caller)
    follower = FollowerRegistry(platform.home).find(follower_id)
    if follower is None or follower.is_removed or follower.actor != caller.name:
        raise NotFound("follower not found", "A follower must send a heartbeat first.")
    # A new key may have the name of a revoked one.
    scope.find_resources(platform, follower.report["deployments"])
    return follower


def check_packages(served: ServedState, actor: str, digests: Iterable[str]) -> None:
    """Raises Forbidden unless these models and their views are in the key's projects, or shared.

    A deployment can lead to other projects through its family, service, fallback or parts.
    """
    keys = served.platform.keys().list()
    scope = next((key.scope for key in keys if key.identity.name == actor), KeyScope())
    if not scope.projects:
        return
    rights, packages = served.rights(scope.projects), [*map(served.package, digests)]
    may_copy_models = all(rights.can_refer_to(f"ModelFamily/{each.family}") for each in packages)
    # A view is copied whole, so a shared service that reads a part of it is not enough.
    views = {view.name for each in packages for view in each.views.values()}
    if not (may_copy_models and all(rights.can_read(f"FeatureView/{name}") for name in views)):
        raise Forbidden(
            f"{actor} may not copy a model or view that the followed deployments need, "
            "because another project has not shared it",
            "Ask that project to list it under shared, or an operator for a key with both "
            "projects: tondo keys create NAME --only follow/DEPLOYMENT --project A --project B",
        )


def _refusal(actor: str, name: str) -> Forbidden:
    return Forbidden(
        f"{actor} may not follow {name}",
        f"Create a key for it: tondo keys create NAME --only {FOLLOW_KIND}/{name}",
    )
