"""Replays the logged predictions, first as they were and then with a changed definition."""

from __future__ import annotations

import shutil
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

from tondo.app.client.local import local_store
from tondo.app.serving.replay import describe_changes, describe_outcomes
from tondo.examples.demo.report import DemoStepResult
from tondo.examples.demo.stage import DEPLOYMENT, PROJECT_DIR, DemoContext, ReplayPeriod

_DEFINITION, _CHANGED_DEFINITION = "LATE = 15.0", "LATE = 30.0"


@dataclass(frozen=True, slots=True)
class WhatIfStepResult(DemoStepResult):
    """The result of ``tondo replay --with`` a project whose features use another threshold."""

    rows: int
    reproduced: int
    unexplained: int
    changed: int
    changed_features: tuple[str, ...]
    effect: str
    outcomes: str
    page: str

    @property
    def held(self) -> bool:
        """Whether the log was reproduced, and the change reached the predictions."""
        return self.reproduced > 0 and not self.unexplained and self.changed > 0

    @property
    def lines(self) -> tuple[str, ...]:
        """Report lines with the reproduction, the effect of the change and the report's path."""
        return (
            f"{self.reproduced:,} of {self.rows:,} logged predictions reproduced bit for bit",
            f"if {len(self.changed_features)} features counted flights as late only after 30 "
            f"minutes: {self.effect}",
            self.outcomes,
            f"report: {self.page}",
        )


def replay_change(context: DemoContext, period: ReplayPeriod) -> WhatIfStepResult:
    """Compares the period's predictions with those of an edited copy of the project."""
    page = context.platform.home.reports / "replay.html"
    page.parent.mkdir(parents=True, exist_ok=True)
    context.advance("replaying the prediction log", 0, 0)
    with TemporaryDirectory() as folder:
        report = local_store(context.platform).replay_deployment(
            DEPLOYMENT,
            since=period.start,
            project=_copy_with_change(Path(folder)),
            train=False,
            out=page,
        )
    reproduction, comparison = report["reproduction"], report["comparison"]
    assert comparison is not None
    return WhatIfStepResult(
        rows=reproduction["rows"],
        reproduced=reproduction["reproduced"],
        unexplained=reproduction["unexplained"],
        changed=comparison["changed"],
        changed_features=tuple(each["feature"] for each in comparison["features"]),
        effect=describe_changes(comparison),
        outcomes=describe_outcomes(comparison["outcomes"]),
        page=str(page),
    )


def _copy_with_change(folder: Path) -> Path:
    project = folder / PROJECT_DIR.name
    shutil.copytree(PROJECT_DIR, project, copy_function=shutil.copyfile)
    path = project / "definitions.py"
    path.write_text(path.read_text().replace(_DEFINITION, _CHANGED_DEFINITION))
    return project
