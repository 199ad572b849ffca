"""Keeps a replica in step with a platform.

Three threads share the work, so that a long download or upload delays neither revoked keys nor the
heartbeat. An erasure is confirmed once the features have been updated *and* every prediction from
before that has been delivered.

A response renews the lease only once its keys and erasures are in force here. So however the
follower fails, it serves a revoked key or an erased entity for no longer than one lease.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Any, Literal

import orjson

from tondo.app.errors import Conflict, NotFound, TondoError, Unavailable
from tondo.app.installation.freshness_file import edit_freshness, parse_freshness
from tondo.app.installation.pending_erasures import decode_pending, edit_pending, encode_pending
from tondo.app.installation.stores.installation import Installation
from tondo.app.serving.edge.service.following.connection import PlatformConnection
from tondo.app.serving.edge.service.following.record import DEFAULT_LEASE, RecordFile
from tondo.app.serving.edge.service.following.updates import Updater, UpdateResult
from tondo.app.serving.followers import FollowerState
from tondo.features.durations import MINUTE, SECOND
from tondo.features.online.reads.staleness import LatestFreshness
from tondo.features.system.boundary import wrap_error
from tondo.features.system.files import write_private_file
from tondo.serving.arms.split import CURRENT_ARM
from tondo.serving.lease import Lease
from tondo.serving.models.desired import DesiredState
from tondo.serving.prediction_logs.outbox import Outbox
from tondo.serving.replica import Replica

_DELIVERY_INTERVAL_S = 30.0
"""Each delivery is a commit to the lake, and there may be hundreds of followers."""
_SPLIT_TIMEOUT = MINUTE
_SLOW_UPDATE = MINUTE
_SAVE_INTERVAL = MINUTE
_POLLS_PER_LEASE = 3
_FINAL_DELIVERY_S = 10.0
_MAX_PROBLEMS, _MAX_PROBLEM_LENGTH = 20, 1_000
_log = logging.getLogger("tondo.follower")


@dataclass(frozen=True, slots=True)
class FollowOptions:
    """What to follow, and how. Durations are in µs."""

    urls: Sequence[str]
    deployments: Sequence[str]
    name: str
    key: str
    poll: int
    alert_after: int
    log_bytes: int
    release: str


@dataclass(frozen=True, slots=True)
class _Received:
    state: FollowerState
    requested_at: int


class Follower:
    """Runs the heartbeat, the updates and the delivery of the log.

    Attributes:
        contacted_at: When the platform last responded (UTC µs).
        updated_at: When the features were last known to be current (UTC µs).
        removal: Set if the platform has removed this follower.
    """

    def __init__(
        self,
        platform: Installation,
        options: FollowOptions,
        *,
        record: RecordFile,
        connection: PlatformConnection,
        replica: Replica,
        updater: Updater,
        outbox: Outbox,
        freshness: LatestFreshness,
    ) -> None:
        self._home, self._clock, self._options = platform.home, platform.clock, options
        self._record, self._connection, self._replica = record, connection, replica
        self._updater, self._outbox, self._freshness = updater, outbox, freshness
        self._features: Literal["copy", "store"] = (
            "store" if platform.settings.online.servers else "copy"
        )
        self.updated_at, self._dropped_before = record.record.updated_at, record.record.dropped
        self.contacted_at = self.updated_at or self._clock.now()
        self.lease = Lease(record.record.lease_starts_at, record.record.lease_ends_at)
        self._lease_lock = threading.Lock()
        self.removal: TondoError | None = None
        self.on_removed: Callable[[], None] = lambda: None
        self._latest: _Received | None = None
        self._enforced: _Received | None = None
        self._result = UpdateResult()
        self._updating_since: int | None = None
        self._errors: dict[str, TondoError | None] = {}
        self._keys = self._pending = ""
        self._purged = self._confirmed = frozenset[str]()
        self._damaged_batches = 0
        self._delivery_lock, self._erasure_lock = threading.Lock(), threading.Lock()
        self._stop = threading.Event()
        self._wake = {task: threading.Event() for task in ("heartbeat", "update", "deliver")}

    @property
    def lease(self) -> Lease:
        """The period in which the replica accepts requests."""
        return self._replica.predictor.lease or Lease()

    @lease.setter
    def lease(self, lease: Lease) -> None:
        """Takes effect with the next request."""
        self._replica.predictor.lease = lease

    def first_update(self) -> None:
        """Blocks until there is something to serve. Raises if the platform refuses the follower."""
        while not self._updater.served_models():
            self.run_task("heartbeat")
            error = self.removal or self._errors["heartbeat"]
            if error is not None and not isinstance(error, Unavailable):
                raise error
            self.update()
            if self._latest is not None and not self._latest.state["serving"]["models"]:
                return  # no version is deployed yet, so requests get 404 as on the platform
            if not self._updater.served_models():
                self._stop.wait(self._options.poll / SECOND)

    def start(self) -> None:
        """Starts the threads."""
        poll_s = self._options.poll / SECOND
        intervals = {"heartbeat": poll_s, "update": poll_s, "deliver": _DELIVERY_INTERVAL_S}
        for name, interval_s in intervals.items():
            arguments = name, interval_s
            threading.Thread(target=self._repeat, args=arguments, name=name, daemon=True).start()

    def run_task(self, name: str) -> bool:
        """Runs ``heartbeat``, ``update`` or ``deliver``, and returns whether it succeeded."""
        tasks = {"heartbeat": self.heartbeat, "update": self.update, "deliver": self.deliver}
        return self._attempt(name, tasks[name])

    def close(self) -> None:
        """Stops the threads, and tries briefly to deliver the log. What remains is safe on disk."""
        self._stop.set()
        for event in self._wake.values():
            event.set()
        self._save_counters(force=True)
        if self.removal is None and self._errors.get("heartbeat") is None and self._latest:
            delivery = threading.Thread(target=self.run_task, args=("deliver",), daemon=True)
            delivery.start()
            delivery.join(_FINAL_DELIVERY_S)

    def heartbeat(self) -> None:
        """Reports to the platform, and at once applies its keys and pending erasures."""
        # A full disk must not stop the reports, nor the delivery that would free it.
        self._attempt("saving the counters", self._save_counters)
        self._end_unsafe_splits()
        now, had_failed = self._clock.now(), self._errors.get("heartbeat") is not None
        state = self._connection.heartbeat(self._report())
        self._note("heartbeat", None)  # before the other threads wake up and look
        if state["removed"]:
            self.removal = Conflict(
                f"follower {self._record.record.name} was removed from the platform",
                f"Delete {self._home.root}, which may have data that was erased since.",
            )
            with self._lease_lock:
                self._enforced, self.lease = None, Lease()
            self._attempt("saving the counters", self._save_counters)
            self.on_removed()
            return
        has_keys = self._attempt("saving the API keys", lambda: self._save_keys(state))
        self._updater.allow_splits(each.model for each in DesiredState.of(state["serving"]).splits)
        is_first, self._latest, self.contacted_at = self._latest is None, _Received(state, now), now
        is_hidden = self._attempt("hiding erased keys", lambda: self._hide_pending_erasures(None))
        if has_keys and is_hidden:
            self._enforced = self._latest
            self._renew_lease()
        self._wake["update"].set()
        if had_failed or is_first:
            self._wake["deliver"].set()

    def update(self) -> None:
        """Applies the latest state, unless it is too old to be trusted."""
        received = self._latest
        if received is None or self._errors.get("heartbeat") is not None:
            return
        state = received.state
        erasures = frozenset(state["erasures"])
        self._updating_since = self._clock.now()
        try:
            result = self._updater.update(state, purge=bool(erasures - self._purged))
        finally:
            self._updating_since = None
        result.problems += [NotFound(f"deployment {name} not found") for name in state["missing"]]
        for problem in {p.what: p for p in result.problems}.values():
            if problem.what not in {each.what for each in self._result.problems}:
                _log.error("%s", problem)
        self._result = result
        if result.has_features:
            self.updated_at = received.requested_at
            self._hide_pending_erasures(state)
            if erasures - self._purged:
                self._wake["deliver"].set()
            self._purged = erasures
            self._renew_lease()
            self._update_freshness(state)

    def _update_freshness(self, state: FollowerState) -> None:
        """Takes over what the platform knew about the views that have just been copied."""
        views = parse_freshness(
            {
                name: view["freshness"]
                for name, view in state["views"].items()
                if "freshness" in view
            }
        )
        old = self._freshness.value
        self._freshness.value = replace(old, views=views, confirmed_at=self.updated_at)
        with edit_freshness(self._home) as saved:  # for a restart without the platform
            saved.clear()
            saved.update(views)

    def deliver(self) -> None:
        """Sends the log, and then confirms the erasures whose features were already gone."""
        if self._latest is None or self._errors.get("heartbeat") is not None:
            return
        with self._delivery_lock:
            erasures = self._purged
            is_written = not self._replica.log.flush().problem
            self._outbox.send(self._upload)
            if is_written and erasures != self._confirmed:
                self._confirmed = erasures
                self._wake["heartbeat"].set()

    def dropped_predictions(self) -> int:
        """Returns how many predictions this follower has ever failed to log."""
        return self._dropped_before + self._replica.log.counts().dropped

    def _upload(self, table: str, digest: str, batches: list[bytes]) -> None:
        self._damaged_batches += self._connection.upload_predictions(table, digest, batches)[
            "damaged"
        ]

    def _report(self) -> dict[str, Any]:
        models = self._updater.served_models()
        problems = [*dict.fromkeys(error.what for error in self._result.problems)]
        for name, error in [*self._errors.items()]:
            if error is not None and name != "heartbeat":
                problems.append(f"{name} failed: {error.what}")
        if self._update_duration() > _SLOW_UPDATE:
            problems.append("an update has been running for more than a minute")
        if damaged_count := self._damaged_batches + self._outbox.damaged_files:
            problems.append(f"batches of predictions that were damaged on disk: {damaged_count:,}")
        if self.lease.ends_at and not self.lease.is_valid(self._clock.now()):
            problems.append("its lease has ended, so it refuses requests")
        if self._outbox.is_full:
            problems.append("its log is full, so it refuses predictions")
        if problem := self._replica.log.counts().problem:
            problems.append(f"its log cannot be written: {problem}")
        recent_use = self._replica.predictor.tensor_use.recent
        return {
            "name": self._record.record.name,
            "deployments": list(self._options.deployments),
            "release": self._options.release,
            "features": self._features,
            "alert_after": self._options.alert_after,
            "models": {name: m.version for name, m in models.items() if m.arm == CURRENT_ARM},
            "digests": sorted({model.digest for model in models.values()}),
            "tensor_use": {m.name: use for m in models.values() if (use := recent_use(m.name))},
            "watermarks": self._result.watermarks,
            "unsent_bytes": max(self._outbox.used_bytes, 0),
            "dropped_predictions": self.dropped_predictions(),
            "problems": [text[:_MAX_PROBLEM_LENGTH] for text in problems[:_MAX_PROBLEMS]],
            "confirmed": sorted(self._confirmed),
            "lease_left": max(self.lease.ends_at - self._clock.now(), 0),
        }

    def _update_duration(self) -> int:
        now = self._clock.now()
        return now - (self._updating_since or now)

    def _end_unsafe_splits(self) -> None:
        """Ends canaries that nobody could abort, and aborted ones that wait behind a download."""
        has_failed = self._errors.get("heartbeat") is not None
        if is_cut_off := has_failed and self._clock.now() - self.contacted_at > _SPLIT_TIMEOUT:
            self._updater.allow_splits(())
        if is_cut_off or self._update_duration() > self._options.poll:
            self._updater.end_other_splits()

    def _save_keys(self, state: FollowerState) -> None:
        if (keys := orjson.dumps(state["keys"]).decode()) != self._keys:
            write_private_file(self._home.keys, keys)
            self._keys = keys

    def _hide_pending_erasures(self, updated_to: FollowerState | None) -> None:
        """Hides the keys of new erasures. Old ones stay hidden until the features are updated."""
        with self._erasure_lock:
            assert self._latest is not None
            texts = [each["pending"] for each in (updated_to, self._latest.state) if each]
            if all(text == self._pending for text in texts):
                return
            with edit_pending(self._home) as pending:
                if updated_to is not None:
                    pending.requests, pending.stale_views = {}, []
                for new in (decode_pending(text, "the platform's response") for text in texts):
                    pending.requests |= new.requests
                    pending.stale_views = [*dict.fromkeys([*pending.stale_views, *new.stale_views])]
                written = encode_pending(pending)
            self._pending = written

    def _renew_lease(self) -> None:
        """Takes the lease of the last enforced response, unless erased features are still here."""
        with self._lease_lock:
            received = self._enforced
            if received is None or not self._purged.issuperset(received.state["erasures"]):
                return
            if not self.lease.is_valid(self._clock.now()) and self._replica.refresh_erasures:
                self._replica.refresh_erasures(True)  # before the first request gets in again
            start = received.requested_at
            self.lease = Lease(start, start + received.state.get("lease", DEFAULT_LEASE))
        self._attempt("saving the counters", self._save_counters)

    def _save_counters(self, *, force: bool = False) -> None:
        with self._lease_lock:  # so that an older lease never overwrites a newer one
            saved, dropped, lease = self._record.record, self.dropped_predictions(), self.lease
            # After a crash, the saved lease may be a little shorter, but never longer.
            slack = min(_SAVE_INTERVAL, (lease.ends_at - lease.starts_at) // 10)
            has_lease = 0 <= lease.ends_at - saved.lease_ends_at <= slack
            is_due = force or self.updated_at - saved.updated_at > _SAVE_INTERVAL
            if is_due or not has_lease or dropped != saved.dropped:
                self._record.update(
                    updated_at=self.updated_at,
                    dropped=dropped,
                    lease_starts_at=lease.starts_at,
                    lease_ends_at=lease.ends_at,
                )

    def _repeat(self, name: str, interval_s: float) -> None:
        while not self._stop.is_set():
            self._wake[name].clear()
            has_succeeded = self.run_task(name)
            wait_s = interval_s if has_succeeded else self._options.poll / SECOND
            if name == "heartbeat" and (length := self.lease.ends_at - self.lease.starts_at):
                wait_s = min(wait_s, length / SECOND / _POLLS_PER_LEASE)
            self._wake[name].wait(wait_s)

    def _attempt(self, name: str, action: Callable[[], None]) -> bool:
        """Runs an action, and keeps its error for the log and the next report."""
        try:
            action()
        except Exception as error:
            self._note(name, wrap_error(error))
            return False
        self._note(name, None)
        return True

    def _note(self, name: str, error: TondoError | None) -> None:
        """Logs a task's outcome if it differs from the last one."""
        old, self._errors[name] = self._errors.get(name), error
        if error is not None and (old is None or old.what != error.what):
            _log.error("%s failed: %s", name, error)
        elif error is None and old is not None:
            _log.warning("%s works again", name)
