"""Records a follower's heartbeat, and responds with what it should serve and enforce."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any

from tondo.app.access.roles import ALL_PROJECTS, KEY_PREFIX, Identity, Role
from tondo.app.catalog.resources import Resource
from tondo.app.catalog.specs import DeploymentSpec
from tondo.app.errors import Conflict, DamagedData, NotFound, Unavailable
from tondo.app.governance.erasure import record_confirmation
from tondo.app.installation.audit_log.record import PLATFORM_KIND, try_record_change
from tondo.app.installation.follower_registry import Follower, FollowerRegistry
from tondo.app.installation.pending_erasures import PendingErasures, encode_pending, read_pending
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.serving.followers.results import FollowedView, FollowerState
from tondo.app.serving.followers.service.messages import Heartbeat
from tondo.app.serving.followers.service.permissions import check_packages, follow_scope
from tondo.app.serving.followers.service.served_state import ServedState
from tondo.features.durations import SECOND
from tondo.serving.arms.split import CURRENT_ARM
from tondo.serving.models.desired import DesiredState
from tondo.serving.prediction_logs.buffer import table_name


def receive_heartbeat(
    served: ServedState, caller: Identity, follower_id: str, heartbeat: Heartbeat
) -> FollowerState:
    """Registers or updates a follower. Raises Forbidden, or Conflict if its name is taken."""
    platform, registry = served.platform, FollowerRegistry(served.platform.home)
    scope, known = follow_scope(platform, caller), registry.find(follower_id)
    follower = known or Follower(id=follower_id, name=heartbeat.name, actor=caller.name)
    if follower.is_removed:
        return _state_of_removed_follower()
    _check_same_follower(platform, caller, follower, heartbeat)
    resources = scope.find_resources(platform, heartbeat.deployments)
    missing = [name for name, resource in resources.items() if resource is None]
    if missing and known is None:
        raise NotFound(f"deployment {missing[0]!r} not found", "Run: tondo get deployments")
    names, serving = served.serving(map(_served_name, filter(None, resources.values())))
    keeps_all = not missing and {*follower.report.get("deployments", ())} <= resources.keys()
    _grant_access(served, follower, serving, heartbeat.digests if keeps_all else ())
    check_packages(served, caller.name, follower.digests)
    # The serving state names no projects while the platform is starting.
    own_projects = {each.project for each in resources.values() if each}
    projects = {
        name: {project} if (project := serving.projects.get(f"models/{name}")) else own_projects
        for name in names
    }

    # In this order: whatever is no longer pending is then part of the epochs and the views.
    pending = read_pending(platform.home)
    erasures = {
        token: proofs
        for token, proofs in registry.unconfirmed(follower.id).items()
        if pending.requests.keys().isdisjoint(proofs)
    }
    view_ids = served.views(follower.digests)
    views = _describe_views(served, view_ids)
    for view, record in served.freshness(follower.digests).items():
        if view in views:
            views[view]["freshness"] = record

    follower.actor, now = caller.name, platform.clock.now()
    lease = int(platform.settings.followers.lease_s * SECOND)
    _record_report(follower, heartbeat, serving, views, now)
    _renew_lease(follower, heartbeat, lease, now)
    registry.save(follower)
    if known is None:
        details = ", ".join(heartbeat.deployments)
        try_record_change(platform, PLATFORM_KIND, follower.name, "add follower", details)
    for token in erasures.keys() & set(heartbeat.confirmed):
        record_confirmation(platform, follower, erasures.pop(token))
        registry.confirm(follower.id, token)
    return {
        "removed": False,
        "serving": serving.data(),
        "names": sorted(names),
        "missing": missing,
        "views": views,
        "keys": [*_prediction_keys(platform, projects)],
        "pending": encode_pending(_relevant_erasures(pending, view_ids, follower.tables)),
        "erasures": sorted(erasures),
        "lease": lease,
    }


def _check_same_follower(
    platform: MetadataStores, caller: Identity, follower: Follower, heartbeat: Heartbeat
) -> None:
    """Keeps one follower from speaking for another, but lets a revoked key be replaced."""
    if heartbeat.name != follower.name:
        raise Conflict(
            f"this follower is registered as {follower.name}",
            "Remove --name. A copy of another follower's folder must be deleted first.",
        )
    if caller.name != follower.actor and not caller.may(Role.OPERATOR, ALL_PROJECTS):
        old_key = next(
            (k for k in platform.keys().list() if k.identity.name == follower.actor), None
        )
        if old_key is not None and old_key.identity.roles == {}:
            name = follower.actor.removeprefix(KEY_PREFIX)
            raise Conflict(
                f"follower {follower.name} is registered with another API key",
                f"To replace that key, run: tondo keys revoke {name}",
            )


def _served_name(resource: Resource) -> str:
    if resource.kind == "Chain":
        return str(resource.spec["model"] or resource.name)
    return DeploymentSpec.model_validate(resource.spec).served_name


def _grant_access(
    served: ServedState, follower: Follower, serving: DesiredState, reported: Collection[str]
) -> None:
    """Allows the platform's versions, and earlier ones for as long as the follower serves them."""
    digests = {model.digest for model in serving.models}
    logs = {served.package(digest).family for digest in digests}
    logs.update(policy.model for policy in serving.policies if policy.chain)
    for digest in set(follower.digests).intersection(reported) - digests:
        with suppress(NotFound, DamagedData):  # the version was pruned
            served.package(digest)
            digests.add(digest)
    follower.digests = sorted(digests)
    follower.tables = sorted({*follower.tables, *map(table_name, logs)})


def _describe_views(served: ServedState, view_ids: Collection[str]) -> dict[str, FollowedView]:
    """Omits the views whose store is down, because keys and models must still get through."""
    views, epochs = {}, served.epochs()
    with suppress(Unavailable):
        for view in view_ids:
            with suppress(DamagedData):
                views[view] = served.describe_view(view, epochs)
    return views


def _record_report(
    follower: Follower,
    heartbeat: Heartbeat,
    serving: DesiredState,
    views: Mapping[str, FollowedView],
    now: int,
) -> None:
    versions = {model.name: model.version for model in serving.models if model.arm == CURRENT_ARM}
    is_behind = any(heartbeat.models.get(name) != number for name, number in versions.items())
    watermarks = {name: t for name, view in views.items() if (t := view["watermark"]) is not None}
    lags = [max(watermarks[v] - t, 0) for v, t in heartbeat.watermarks.items() if v in watermarks]
    follower.seen_at, follower.feature_lag = now, max(lags, default=None)
    follower.report = heartbeat.model_dump(
        exclude={"confirmed", "digests", "watermarks", "lease_left"}
    )
    # It holds promotions, so a follower may say it only about the models that it serves.
    follower.report["tensor_use"] = {n: u for n, u in heartbeat.tensor_use.items() if n in versions}
    follower.behind_since = (follower.behind_since or now) if is_behind else None
    follower.failing_since = (follower.failing_since or now) if heartbeat.problems else None


def _renew_lease(follower: Follower, heartbeat: Heartbeat, lease: int, now: int) -> None:
    """Records the latest time until which it can serve, whether or not the response arrives."""
    left = heartbeat.lease_left
    follower.lease_ends_at = None if left is None else now + max(lease, left)


def _prediction_keys(
    platform: MetadataStores, projects_by_model: Mapping[str, Collection[str]]
) -> Iterator[dict[str, Any]]:
    """Yields the keys that reach one of these models. The follower has no use for the others."""
    for key in platform.keys().list():
        scope = key.scope
        if any(
            scope.reaches(f"models/{name}", project)
            for name, projects in projects_by_model.items()
            for project in projects
        ):
            yield {
                "name": key.name,
                "sha256": key.sha256,
                "only": list(key.only),
                "projects": list(key.projects),
                "expires_at": key.expires_at,
            }


def _relevant_erasures(
    pending: PendingErasures, views: Collection[str], tables: Collection[str]
) -> PendingErasures:
    """Reduces the pending erasures to a follower's data, because they contain keys."""
    requests = (
        replace(
            request,
            include=(),
            exclude=(),
            project_dir="",
            runs=(),
            error="",
            tables={name: each for name, each in request.tables.items() if name in tables},
            views={name: each for name, each in request.views.items() if name in views},
            features={name: each for name, each in request.features.items() if name in views},
        )
        for request in pending.requests.values()
    )
    return PendingErasures(
        {each.id: each for each in requests if each.tables or each.views or each.features},
        [
            each
            for each in pending.stale_views
            if each.view in views and not each.is_outage_snapshot
        ],
    )


def _state_of_removed_follower() -> FollowerState:
    return {
        "removed": True,
        "serving": DesiredState().data(),
        "names": [],
        "missing": [],
        "views": {},
        "keys": [],
        "pending": encode_pending(PendingErasures()),
        "erasures": [],
        "lease": 0,
    }
