"""The new cluster's side of a takeover: ``tondo up --take-over``."""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import dataclass, field
from functools import partial

import ray

from tondo.actors.control.loop import ACTOR_NAME as CONTROL
from tondo.app.cluster.backup import (
    StandbyReplicator,
    is_standby_enabled,
    replace_with_standby_copy,
)
from tondo.app.cluster.lifecycle.service import starting
from tondo.app.cluster.lifecycle.service.loop.on_ray import flush_and_stop
from tondo.app.cluster.lifecycle.service.loop.takeover_watch import refuse_if_replaced, session_name
from tondo.app.cluster.lifecycle.service.takeover.protocol import NewCluster, Successor
from tondo.app.cluster.lifecycle.service.takeover.served import (
    accepts_events,
    application_states,
    served_models,
)
from tondo.app.cluster.lifecycle.service.up import connect_on_head
from tondo.app.data.streams import serving_nodes
from tondo.app.errors import Conflict, Unavailable
from tondo.app.installation.audit_log.entries import AuditChange
from tondo.app.installation.audit_log.reads import import_reads
from tondo.app.installation.audit_log.record import PLATFORM_KIND, append_entries, record_change
from tondo.app.installation.cluster import NAMESPACE, actor_names
from tondo.app.installation.compose import Platform
from tondo.app.installation.disks import is_shared
from tondo.app.installation.services import SERVICES, running_services
from tondo.app.installation.takeover_record import Notes, Participant, Phase, TakeoverRecord
from tondo.app.monitoring.slo import SloLedger
from tondo.features.system.progress import ProgressCallback
from tondo.serving.front_door.on_ray import set_in_rotation
from tondo.serving.front_door.report import Report

_START_TIMEOUT_S = 900.0
"""Long enough for a cloud to start a machine, or for a language model to be downloaded."""
_POLL_INTERVAL_S = 1.0


def take_over(platform: Platform, address: str, switch_s: float, report: ProgressCallback) -> str:
    """Replaces the running platform, if any, with one on the cluster at ``address``.

    Returns a summary. If the new platform fails to start, the old one resumes.
    """
    if not is_standby_enabled(platform.settings) or is_shared(platform.home.root):
        return starting.up(platform, address, report)  # which fails beside another cluster
    connect_on_head(platform, address)
    start = partial(starting.start_processes, platform, address, report)
    refuse_if_replaced(platform.settings)
    is_started = CONTROL in actor_names(ray)
    with closing(TakeoverRecord(platform.settings.state)) as record:
        successor = Successor(record, session_name(), time.sleep)
        phase = record.get(successor.name).phase
        is_under_way = phase not in (Phase.REQUESTED, Phase.CANCELLED, Phase.DONE)
        if (is_under_way or not is_started) and not record.join_as(Participant.SUCCESSOR):
            raise Conflict("another takeover is running", "Wait for it to finish.")
        if not (is_under_way or is_started):
            _wait_for(lambda: [] if serving_nodes() else ["a serving machine"], report)
            report("waiting for the old cluster", 0, 1)
            is_under_way = successor.request()
        if is_under_way:
            cluster = StartingCluster(platform, start, report)
            successor.complete(cluster, switch_s)
            return "\n".join(cluster.summary)
    if platform.home.handover.exists() and not is_started:  # outdated since an earlier takeover
        replace_with_standby_copy(platform.home, platform.settings)
    platform.home.handover.unlink(missing_ok=True)
    set_in_rotation(True)
    return start()


@dataclass
class StartingCluster(NewCluster):
    """Fails health checks until it serves everything, and refuses changes until it is alone."""

    platform: Platform
    start_processes: Callable[[], str]
    report: ProgressCallback
    summary: list[str] = field(default_factory=list)
    _has_restored_home: bool = False

    def start(self, notes: Notes) -> None:
        home = self.platform.home
        set_in_rotation(False)
        home.make()
        home.run.mkdir(exist_ok=True)
        home.handover.touch()
        if CONTROL not in actor_names(ray):
            home.cluster.unlink(missing_ok=True)
            replace_with_standby_copy(home, self.platform.settings)
        self._has_restored_home = not home.copied.exists() and home.keys.exists()
        self.summary.append(self.start_processes())
        for service in set(SERVICES).difference(running_services()):
            if service.application in notes["applications"]:
                raise Unavailable(
                    f"the {service.title} did not start, so the old cluster keeps serving",
                    self.summary[0].partition("\n")[2],
                )
        _wait_for(lambda: self._missing_parts(notes), self.report)
        if jobs := notes["interrupted_jobs"]:
            self.summary.append(f"warning: these jobs were interrupted: {', '.join(jobs)}")

    def abandon(self, has_home: bool) -> None:
        flush_and_stop(ray, self.platform.settings.serving.places, remove=True)
        self.platform.home.cluster.unlink(missing_ok=True)
        if has_home and self._has_restored_home:  # the catalog has a checkpoint of its audit log
            StandbyReplicator(self.platform).update()

    def enter_rotation(self) -> None:
        self.report("moving the traffic", 0, 1)
        set_in_rotation(True)

    def finish(self, notes: Notes | None) -> None:
        platform = self.platform
        if notes is None:
            self.summary.append(
                "warning: the old head stopped responding. Stop Ray on all old machines now"
            )
        else:
            reports = [Report(**fields) for fields in notes["proxy_reports"]]
            SloLedger(platform.home.levels).observe(reports, platform.clock.now())
            append_entries(platform, [AuditChange(**fields) for fields in notes["audit_entries"]])
            import_reads(platform.home, notes["reads"])
            self.summary.append("took over: you can now remove the old cluster")
        record_change(platform, PLATFORM_KIND, "processes", "take over")
        platform.home.handover.unlink(missing_ok=True)

    def _missing_parts(self, notes: Notes) -> list[str]:
        """Returns what the old cluster serves, but this one does not yet."""
        with suppress(TimeoutError, ray.exceptions.RayError):
            control = ray.get_actor(CONTROL, namespace=NAMESPACE)
            # Its first step creates the applications of hosted language models.
            if ray.get(control.status.remote(), timeout=10)["steps"]:
                states = application_states()
                return [
                    *sorted(set(notes["models"]) - served_models(self.platform.settings)),
                    *(name for name in notes["applications"] if not states.get(name, True)),
                    *(["events"] if notes["accepts_events"] and not accepts_events() else []),
                ]
        return ["the control loop"]


def _wait_for(find_missing: Callable[[], list[str]], report: ProgressCallback) -> None:
    deadline = time.monotonic() + _START_TIMEOUT_S
    while missing := find_missing():
        names = ", ".join(missing[:5]) + (", …" if missing[5:] else "")
        if time.monotonic() > deadline:
            raise Unavailable(
                f"gave up waiting for {names} after {_START_TIMEOUT_S / 60:g} minutes",
                "The old cluster keeps serving. To see this cluster's machines, run: ray status",
            )
        report(f"waiting for {names}", 0, 1)
        time.sleep(_POLL_INTERVAL_S)
