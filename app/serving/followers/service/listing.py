"""Lists and removes followers."""

from __future__ import annotations

from tondo.app.errors import NotFound
from tondo.app.installation.follower_registry import Follower, FollowerRegistry
from tondo.app.installation.stores.installation import Installation
from tondo.app.serving.followers.results import ListedFollower, RemovedFollower
from tondo.app.times import format_time
from tondo.features.durations import SECOND
from tondo.features.values.naming import did_you_mean


def list_followers(platform: Installation) -> list[ListedFollower]:
    """Returns every follower's latest report, by name."""
    registry, now = FollowerRegistry(platform.home), platform.clock.now()
    return [_describe(registry, follower, now) for follower in registry.followers()]


def remove_follower(platform: Installation, name: str) -> RemovedFollower:
    """Removes a follower for good. Raises NotFound."""
    registry = FollowerRegistry(platform.home)
    followers = {follower.name: follower for follower in registry.followers()}
    if name not in followers:
        raise NotFound(f"follower {name!r} not found", did_you_mean(name, followers, "followers"))
    follower = followers[name]
    erasures = _unconfirmed_proofs(registry, follower)
    follower.is_removed, follower.abandoned_proofs = True, erasures
    with registry.log_lock():
        registry.save(follower)
    return {"name": name, "unconfirmedErasures": erasures}


def _describe(registry: FollowerRegistry, follower: Follower, now: int) -> ListedFollower:
    report, lag = follower.report, follower.feature_lag
    return {
        "name": follower.name,
        "state": follower.state(now),
        "key": follower.actor,
        "release": report["release"],
        "lastSeen": format_time(follower.seen_at),
        "leaseEnds": format_time(follower.lease_ends_at) if follower.lease_ends_at else None,
        "deployments": report["deployments"],
        "models": report["models"],
        "modelLag": (now - (follower.behind_since or now)) / SECOND,
        "features": report["features"],
        "featureLag": None if lag is None else lag / SECOND,
        "unsentBytes": report["unsent_bytes"],
        "droppedPredictions": report["dropped_predictions"],
        "unconfirmedErasures": _unconfirmed_proofs(registry, follower),
        "problems": report["problems"],
    }


def _unconfirmed_proofs(registry: FollowerRegistry, follower: Follower) -> list[str]:
    return sorted({proof for each in registry.unconfirmed(follower.id).values() for proof in each})
