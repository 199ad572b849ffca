"""Applies pending erasures to a replica's feature readers and prediction log."""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import Protocol, runtime_checkable

from tondo.app.installation.home import Home
from tondo.app.installation.other_nodes import sync_home
from tondo.app.installation.pending_erasures import PendingErasureCache, PendingErasures
from tondo.features.online.reads.erasure_mask import ErasureMask
from tondo.features.online.store import OnlineReads
from tondo.serving.prediction_logs.buffer import BufferedLog


@runtime_checkable
class _LocalCopy(Protocol):
    """Outage snapshots that were copied from another node."""

    def refresh(self) -> bool: ...


class ReplicaErasures:
    """Pushes changes to the readers, so that requests never have to check for them."""

    def __init__(
        self,
        home: Home,
        set_mask: Callable[[ErasureMask], None],
        log: BufferedLog,
        outage_snapshots: OnlineReads | None,
    ) -> None:
        self._home, self._set_mask, self._log = home, set_mask, log
        self._outage_snapshots: object = outage_snapshots
        self._cache, self._applied = PendingErasureCache(home), PendingErasures()
        self._lock = threading.Lock()

    def refresh(self, must_be_current: bool) -> None:
        """Applies any changes. ``must_be_current`` first updates this node's copy of the home."""
        if must_be_current and self._home.copied.exists():
            sync_home(self._home)
        with self._lock:
            pending = self._cache.get()
            if pending is self._applied:
                return
            has_finished = self._applied.requests.keys() - pending.requests.keys() or (
                self._applied.stale_views != pending.stale_views
            )
            if has_finished and isinstance(self._outage_snapshots, _LocalCopy):
                self._outage_snapshots.refresh()  # the old copy has what the old mask hides
            self._set_mask(pending.mask())
            self._log.excluded = pending.subjects_by_table()
            self._applied = pending
