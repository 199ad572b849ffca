"""A control plane with its alerts, in one home, which can be restarted."""

from __future__ import annotations

from pathlib import Path

from tests.support.app.control_bench import FAMILY, ControlBench
from tondo.app.catalog.changes import Put
from tondo.app.catalog.resources import make
from tondo.app.monitoring.alerts.service.alert_store import AlertStore, StoredAlert
from tondo.app.monitoring.alerts.service.alerting import Alerting
from tondo.features.durations import DAY


class AlertBench(ControlBench):
    """``tick`` is one round of the control loop."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self.clock.moment = 100 * DAY
        self.book = AlertStore(self.platform.home.alerts)
        self.restart()

    def restart(self, downtime: int = 0) -> None:
        """Forgets all that was in memory."""
        self.clock.moment += downtime
        self.plane = self.make_plane()
        self.alerting = Alerting(self.platform, self.catalog)

    def put(self, kind: str, name: str, **spec: object) -> None:
        """Creates a resource."""
        self.catalog.write([Put(make(kind, name, spec), 0)])

    def put_family(self) -> None:
        """Creates the resource of the family."""
        self.put("ModelFamily", FAMILY, service="s")

    def tick(self, after: int = 0) -> dict[str, StoredAlert]:
        """Lets some time (µs) pass, runs a round, and returns the open alerts by kind."""
        self.clock.moment += after
        self.plane.step()
        self.alerting()
        return {alert.kind: alert for alert in self.recorded() if alert.ended is None}

    def recorded(self) -> list[StoredAlert]:
        """All alerts, the latest first."""
        return self.book.read(self.clock.moment)[0]
