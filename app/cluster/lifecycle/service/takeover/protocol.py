"""The order of a takeover's steps, on the new cluster and on the old one.

At any time, at most one of them has a control plane, and at least one passes health checks.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Protocol

from tondo.app.errors import Conflict, Unavailable
from tondo.app.installation.takeover_record import (
    Notes,
    Participant,
    Phase,
    Takeover,
    TakeoverRecord,
)

Sleep = Callable[[float], object]
_POLL_INTERVAL_S = 0.5
_ACCEPT_POLLS = 240
_ABSENT_POLLS = 20
"""A process may lose its lock for a moment, while it reconnects to the database."""


class NewCluster(Protocol):
    """The new cluster's steps. A command that is run again may repeat each of them."""

    def start(self, notes: Notes) -> None:
        """Starts the platform from the old home, and waits until it serves what ``notes`` lists."""

    def abandon(self, has_home: bool) -> None:
        """Stops the platform. ``has_home`` is False if the old cluster has already resumed."""

    def enter_rotation(self) -> None:
        """Starts passing health checks."""

    def finish(self, notes: Notes | None) -> None:
        """Stores the old cluster's last records, unless it was lost, and accepts changes."""


class OldCluster(Protocol):
    """The old cluster's steps."""

    def release(self) -> Notes:
        """Stops the control plane and uploads the home. Returns what the cluster serves."""

    def resume(self) -> None:
        """Undoes ``release``, even if that failed."""

    def leave_rotation(self) -> None:
        """Starts failing health checks."""

    def stop(self) -> Notes:
        """Stops serving. Returns what the cluster has recorded since ``release``."""


@dataclass(frozen=True, slots=True)
class Successor:
    """Runs a takeover on the new cluster, whose Ray session is ``name``."""

    record: TakeoverRecord
    name: str
    sleep: Sleep

    def request(self) -> bool:
        """Asks the old cluster to hand over. Returns False if none is running."""
        record, unanswered_polls = self.record, 0
        record.request(self.name)
        while record.get(self.name).phase == Phase.REQUESTED:
            if not record.is_alive(Participant.PREDECESSOR):  # else it is still resuming
                unanswered_polls += 1
                is_running = record.is_alive(Participant.CONTROL_PLANE)
                gives_up = not is_running or unanswered_polls > _ACCEPT_POLLS
                if gives_up and record.advance(self.name, Phase.REQUESTED, Phase.CANCELLED):
                    if not is_running:
                        return False
                    raise Conflict(
                        "the running platform did not respond, and may be too old to hand over",
                        "Run tondo down on its head, and then run this command again.",
                    )
            self.sleep(_POLL_INTERVAL_S)
        return True

    def complete(self, cluster: NewCluster, switch_s: float) -> None:
        """Continues an accepted takeover, giving load balancers ``switch_s`` for each change."""
        record = self.record
        takeover = self._await_predecessor(Phase.ACCEPTED)
        if record.advance(self.name, Phase.ACCEPTED, Phase.CANCELLED):
            reason = takeover.notes.get("error", "its head stopped responding")
            raise Unavailable(
                f"the old cluster could not hand over: {reason}", "Run tondo status on its head."
            )
        if (takeover := record.get(self.name)).phase == Phase.RELEASED:
            self._start(cluster, takeover.notes)
        cluster.enter_rotation()
        for old, new in (Phase.SERVING, Phase.SWITCHED), (Phase.SWITCHED, Phase.DRAINED):
            self.sleep(switch_s)
            record.advance(self.name, old, new)
        takeover = self._await_predecessor(Phase.DRAINED)
        cluster.finish(takeover.notes if takeover.phase == Phase.STOPPED else None)
        record.advance(self.name, takeover.phase, Phase.DONE, {})

    def _start(self, cluster: NewCluster, notes: Notes) -> None:
        try:
            cluster.start(notes)
            if not self.record.advance(self.name, Phase.RELEASED, Phase.SERVING):
                raise Conflict("the old cluster has resumed", "Run this command again.")
        except BaseException:
            phase = self.record.get(self.name).phase
            if phase != Phase.SERVING:
                cluster.abandon(has_home=phase == Phase.RELEASED)
                self.record.advance(self.name, Phase.RELEASED, Phase.CANCELLED)
            raise

    def _await_predecessor(self, phase: Phase) -> Takeover:
        """Waits until the old cluster ends a phase, or is lost."""
        absent_polls = 0
        while (takeover := self.record.get(self.name)).phase == phase:
            absent_polls = 0 if self.record.is_alive(Participant.PREDECESSOR) else absent_polls + 1
            if absent_polls > _ABSENT_POLLS:
                break
            self.sleep(_POLL_INTERVAL_S)
        return takeover


def hand_over(record: TakeoverRecord, name: str, cluster: OldCluster, sleep: Sleep) -> None:
    """Responds to an open request on the old cluster, whose Ray session is ``name``."""
    request = record.open_request() if record.join_as(Participant.PREDECESSOR) else None
    if request is None or not record.accept(successor := request.successor, name):
        return
    try:
        record.advance(successor, Phase.ACCEPTED, Phase.RELEASED, cluster.release())
    except Exception as error:
        notes = {"error": getattr(error, "what", repr(error))}
        record.advance(successor, Phase.ACCEPTED, Phase.CANCELLED, notes)
    if not _await_successor(record, successor, name, (Phase.RELEASED, Phase.SERVING), sleep):
        cluster.resume()
        return
    cluster.leave_rotation()
    _await_successor(record, successor, name, (Phase.SWITCHED,), sleep)
    record.advance(successor, Phase.DRAINED, Phase.STOPPED, cluster.stop())


def _await_successor(
    record: TakeoverRecord, successor: str, name: str, phases: tuple[Phase, ...], sleep: Sleep
) -> bool:
    """Waits while the takeover is in one of these phases. Returns False if it was cancelled."""
    absent_polls, participants = 0, (Participant.SUCCESSOR, Participant.CONTROL_PLANE)
    while True:
        with suppress(Unavailable):  # only this process can resume, so it outlasts an outage
            takeover = record.get(successor)
            if takeover.phase not in phases:  # perhaps because a new attempt has replaced it
                return takeover.predecessor == name and takeover.phase != Phase.CANCELLED
            absent_polls = 0 if any(map(record.is_alive, participants)) else absent_polls + 1
            if absent_polls > _ABSENT_POLLS:
                record.advance(successor, Phase.RELEASED, Phase.CANCELLED)
        sleep(_POLL_INTERVAL_S)
