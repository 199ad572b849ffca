"""The old cluster's side of a takeover, which runs as a Ray job on its head."""

from __future__ import annotations

import time
from contextlib import closing, suppress

import ray
from ray import serve

from tondo.app.cluster.backup import StandbyReplicator, replace_with_standby_copy
from tondo.app.cluster.lifecycle.service import starting
from tondo.app.cluster.lifecycle.service.loop.on_ray import flush_and_stop, stop_control_plane
from tondo.app.cluster.lifecycle.service.loop.takeover_watch import session_name
from tondo.app.cluster.lifecycle.service.takeover.protocol import OldCluster, hand_over
from tondo.app.cluster.lifecycle.service.takeover.served import (
    accepts_events,
    application_states,
    served_models,
)
from tondo.app.installation.audit_log.entries import AuditChange
from tondo.app.installation.audit_log.reads import export_recent_reads, import_reads
from tondo.app.installation.audit_log.record import (
    append_entries,
    flush_audit_log,
    read_lines_after,
)
from tondo.app.installation.cluster import current_ray_job_id, require_connection
from tondo.app.installation.compose import Platform, open_platform
from tondo.app.installation.jobs import ray_jobs
from tondo.app.installation.services import MLFLOW
from tondo.app.installation.takeover_record import Notes, TakeoverRecord
from tondo.genai_gateway import on_ray as gateway
from tondo.serving import on_ray as predictors
from tondo.serving.front_door.last_reports import await_new_reports
from tondo.serving.front_door.on_ray import read_reports, set_in_rotation

_STREAM_GRACE_S = 120.0
"""How long a language model's response may continue, while changes are still refused."""
_LAST_REPORT_TIMEOUT_S = 15.0


class RetiringCluster(OldCluster):
    """Keeps serving predictions and the gateway, and accepting events, until it is stopped."""

    def __init__(self, platform: Platform) -> None:
        self._platform, self._cluster = platform, require_connection(platform.cluster())
        self._uploaded_audit_bytes: int | None = None

    def release(self) -> Notes:
        platform, applications = self._platform, application_states()
        platform.home.handover.touch()
        models = set[str]()
        with suppress(Exception):  # an upgrade must be able to replace broken replicas
            models = served_models(platform.settings)
        user_jobs = set(ray_jobs.unfinished_user_jobs(self._cluster)) - {current_ray_job_id()}
        serve.delete(MLFLOW.application)  # it writes to the home, as the control API does
        starting.suspend_api(platform)
        self._stop_jobs()  # while they can still report it
        stop_control_plane(ray)
        self._stop_jobs()  # any that the loop started meanwhile
        flush_audit_log(platform, is_final=True)
        replicator = StandbyReplicator(platform)
        replicator.update()
        self._uploaded_audit_bytes = replicator.copied_bytes(platform.home.changes)
        return {
            "models": sorted(models),
            "applications": [name for name, is_running in applications.items() if is_running],
            "accepts_events": accepts_events(),
            "interrupted_jobs": sorted(user_jobs),
        }

    def resume(self) -> None:
        platform = self._platform
        if self._uploaded_audit_bytes is not None:  # the new cluster may have added to the home
            entries, reads = self._later_audit_entries(), export_recent_reads(platform)
            replace_with_standby_copy(platform.home, platform.settings)
            append_entries(platform, entries)
            import_reads(platform.home, reads)
        stop_control_plane(ray)  # or `up` would find nothing to do
        platform.home.handover.unlink(missing_ok=True)
        starting.up(platform, self._cluster.address, lambda *_: None)

    def leave_rotation(self) -> None:
        set_in_rotation(False)

    def stop(self) -> Notes:
        pools = self._platform.settings.serving.places
        gateway.undeploy(_STREAM_GRACE_S)  # first, because it reads features from the predictors
        predictors.stop_answering(pools)
        await_new_reports(read_reports, _LAST_REPORT_TIMEOUT_S)
        reports = read_reports()
        flush_and_stop(ray, pools, remove=True)
        self._platform.home.cluster.unlink(missing_ok=True)
        return {
            "proxy_reports": reports,
            "audit_entries": self._later_audit_entries(),
            "reads": export_recent_reads(self._platform),
        }

    def _stop_jobs(self) -> None:
        for job in ray_jobs.unfinished_jobs(self._cluster).keys() - {current_ray_job_id()}:
            ray_jobs.stop(self._cluster, job)

    def _later_audit_entries(self) -> list[AuditChange]:
        """Returns the entries that the replicas have added since the home was uploaded."""
        flush_audit_log(self._platform, is_final=True)
        lines = read_lines_after(self._platform.home, self._uploaded_audit_bytes or 0)
        return [entry for _, _, entry in lines]


def main() -> None:
    """Responds to a new cluster's request."""
    platform = open_platform()
    cluster = RetiringCluster(platform)
    with closing(TakeoverRecord(platform.settings.state)) as record:
        hand_over(record, session_name(), cluster, time.sleep)


if __name__ == "__main__":
    main()
