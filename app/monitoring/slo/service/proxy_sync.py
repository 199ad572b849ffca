"""Connects a cluster's HTTP proxies to the SLO ledger."""

from __future__ import annotations

import os
from contextlib import suppress
from dataclasses import dataclass

from tondo.app.installation.cluster import haproxy_binary
from tondo.app.installation.compose import Platform
from tondo.app.installation.home import Home
from tondo.app.monitoring.slo.service.ledger import SloLedger
from tondo.features.durations import MINUTE
from tondo.features.errors import DamagedData
from tondo.features.system.clock import Clock
from tondo.serving.environment import observes_haproxy
from tondo.serving.front_door import on_ray as doors
from tondo.serving.front_door.last_reports import await_new_reports
from tondo.serving.front_door.request_counts import latency_slos
from tondo.serving.models.desired import load_state

_REPORT_TTL = 10 * MINUTE
"""How far a proxy's report may lag behind the newest report before it is deleted."""
_LAST_REPORT_TIMEOUT_S = 15.0


def uses_proxy_counts() -> bool:
    """Returns whether the current cluster counts requests in HAProxy."""
    return haproxy_binary() is not None and observes_haproxy(os.environ)


def has_reporting_proxies() -> bool:
    """Returns whether any proxy reports counts. Works without the cluster's environment."""
    return bool(doors.read_reports())


def publish_saved_state(home: Home) -> None:
    """Publishes the deployed models to the proxies, from the saved serving state."""
    with suppress(DamagedData):  # the replicas report it
        if (state := load_state(home.serving_state)) is not None:
            doors.publish_deployed(latency_slos(state))


def flush_proxy_counts(clock: Clock, ledger: SloLedger) -> bool:
    """Flushes the proxies' counts to the ledger. Returns whether every proxy reported in time."""
    is_complete = await_new_reports(doors.read_reports, _LAST_REPORT_TIMEOUT_S)
    ledger.observe(doors.read_reports(), clock.now())
    return is_complete


@dataclass(slots=True, eq=False)
class ProxySync:
    """Keeps the HTTP proxies and the SLO ledger in sync."""

    platform: Platform
    levels: SloLedger
    _published_mtime: int = 0

    def follow(self) -> None:
        """Publishes deployment changes to the proxies and adds their reports to the ledger."""
        with suppress(FileNotFoundError):
            mtime = self.platform.home.serving_state.stat().st_mtime_ns
            if mtime != self._published_mtime:
                publish_saved_state(self.platform.home)
                self._published_mtime = mtime
        if self.platform.home.handover.exists():
            return  # without the old cluster's reports, the takeover would look like downtime
        reports = doors.read_reports()
        self.levels.observe(reports, self.platform.clock.now())
        latest_report_at = max((report.at for report in reports), default=0)
        for report in reports:
            if report.at < latest_report_at - _REPORT_TTL:
                doors.remove_report(report)
