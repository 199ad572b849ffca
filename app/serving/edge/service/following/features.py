"""The two places where a follower finds features: its own copy, or a store near it."""

from __future__ import annotations

from collections.abc import Collection
from typing import Protocol

from tondo.app.errors import Unavailable
from tondo.app.serving.edge.service.following.connection import PlatformConnection
from tondo.app.serving.followers import FollowedView
from tondo.features.durations import MINUTE
from tondo.features.online.copying.store import FeatureCopy
from tondo.features.online.scanning import probe, watermark
from tondo.features.online.store import OnlineReads
from tondo.features.system.clock import Clock

_MAX_REPLICATION_LAG = MINUTE


class FeatureSource(Protocol):
    """Keeps a follower's features current."""

    def update(self, view: str, on_platform: FollowedView) -> None:
        """Catches up with the platform. Raises if the view cannot be served as it is there."""
        ...

    def watermark(self, view: str) -> int | None:
        """Returns the time (UTC µs) before which all events are included, if that is known."""
        ...

    def keep_only(self, views: Collection[str], *, purge: bool) -> None:
        """Forgets other views. With ``purge``, no file has deleted cells afterward."""
        ...


class CopiedFeatures(FeatureSource):
    """Downloads the entities that have changed."""

    def __init__(self, copy: FeatureCopy, connection: PlatformConnection, clock: Clock) -> None:
        self._copy, self._connection, self._clock = copy, connection, clock
        self._stamps: dict[str, str] = {}
        self._kept_views: Collection[str] | None = None

    def update(self, view: str, on_platform: FollowedView) -> None:
        if self._stamps.get(view) == on_platform["stamp"]:
            return
        since, cut = self._copy.state(view), on_platform["cut"]
        if cut is None:
            if since is not None:  # the copy is better than nothing, but no longer current
                raise Unavailable(f"the platform no longer has {view} in its online store")
            return
        if since is not None and since.version.cut < self._clock.now() <= cut:
            # A version cannot answer for times before its cut.
            raise Unavailable(f"the clock is behind the platform's, so {view} was not updated")
        self._copy.apply(self._connection.features(view, since))
        self._stamps[view], self._kept_views = on_platform["stamp"], None

    def watermark(self, view: str) -> int | None:
        state = self._copy.state(view)
        return watermark(state.version, state.positions) if state else None

    def keep_only(self, views: Collection[str], *, purge: bool) -> None:
        if purge or views != self._kept_views:
            self._copy.keep_only(views)
            self._stamps = {view: stamp for view, stamp in self._stamps.items() if view in views}
            self._kept_views = views
        if purge:
            self._copy.purge()


class NearbyFeatures(FeatureSource):
    """Checks a store that its own replication keeps current."""

    def __init__(self, store: OnlineReads, clock: Clock) -> None:
        self._store, self._clock = store, clock
        self._watermarks: dict[str, int] = {}
        self._awaited: dict[str, tuple[int, int]] = {}

    def update(self, view: str, on_platform: FollowedView) -> None:
        cells = probe(self._store, view)
        if cells.version is not None:
            self._watermarks[view] = watermark(cells.version, cells.positions)
            self._check_replication(view, on_platform["watermark"])
        elif on_platform["cut"] is not None:
            raise Unavailable(
                f"the follower's online store does not have {view}",
                "Check that it replicates the platform's, with the same keyspace or prefix.",
            )

    def _check_replication(self, view: str, on_platform: int | None) -> None:
        """Raises if the store has not reached a watermark that the platform had a while ago."""
        now, reached = self._clock.now(), self._watermarks[view]
        if view in self._awaited and self._awaited[view][0] <= reached:
            del self._awaited[view]
        if on_platform is not None and on_platform > reached:
            _, since = self._awaited.setdefault(view, (on_platform, now))
            if now - since > _MAX_REPLICATION_LAG:
                raise Unavailable(
                    f"{view} in the follower's online store is more than a minute behind",
                    "Check the store's replication.",
                )

    def watermark(self, view: str) -> int | None:
        return self._watermarks.get(view)

    def keep_only(self, views: Collection[str], *, purge: bool) -> None:
        self._watermarks = {view: t for view, t in self._watermarks.items() if view in views}
