"""A control plane with rules, whose clock and trainings are the test's."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

from tests.support.app.control_bench import FAMILY, ControlBench
from tondo.app.catalog.changes import Put
from tondo.app.catalog.resources import make
from tondo.app.models.automation.service.rules import create_rule_engine
from tondo.app.models.runs.service.request import RunRequest
from tondo.app.monitoring.alerts.service.alert_store import AlertStore
from tondo.training.gallery import aliases_of


class Ruled(ControlBench):
    """A control plane with rules, whose trainings are only listed."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self.trained: list[RunRequest] = []
        self.train: Callable[[RunRequest], None] = self.trained.append
        self.alerts = AlertStore(self.platform.home.alerts)
        self.restart()

    def restart(self) -> None:
        """Starts the control loop anew, with nothing in its memory."""
        self.plane = self.make_plane()
        self.rules = create_rule_engine(self.platform, self.catalog, self.gallery, self.train)

    def rule(self, name: str = "rule", project: str = "", **spec: Any) -> None:
        """Applies a rule."""
        known = self.catalog.find("Rule", name)
        resource = make("Rule", name, {"given": FAMILY, **spec}, project=project)
        self.clock.moment += 1
        self.catalog.write([Put(resource, known.version if known else 0)])
        self.clock.moment += 1

    def look(self) -> bool:
        """Applies the rules; returns whether one acted."""
        self.clock.moment += 1
        return self.rules()

    @property
    def champion(self) -> int | None:
        """The version in production."""
        return aliases_of(self.gallery.history(FAMILY)).get("champion")

    def why(self, condition: str, name: str = "rule") -> str:
        """What ``tondo why`` says about a rule's last action, or why it waited."""
        found = self.catalog.get("Rule", name).status.condition(condition)
        return "" if found is None else f"{found.reason}: {found.message}"
