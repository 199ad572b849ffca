"""Checks December for drift, and retrains the model if a rule triggers."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

from tondo.app.catalog.resources import make
from tondo.app.control.client import control
from tondo.app.control.service import build_apply_arguments
from tondo.app.models.runs import RunRequest, submit_and_wait
from tondo.app.monitoring.quality import Retrain, check_drift, evaluate_rules, run_reason
from tondo.app.times import format_time, parse_time
from tondo.examples.demo.learn import TrainStepResult, parse_training_result
from tondo.examples.demo.online import wait_until_served
from tondo.examples.demo.replay import first_requests
from tondo.examples.demo.report import DemoStepResult
from tondo.examples.demo.stage import (
    DECEMBER,
    DEPLOYMENT,
    FAMILY,
    MONITOR,
    NEW_YEAR,
    NOVEMBER,
    PROJECT_DIR,
    DemoContext,
    ReplayPeriod,
    format_local_time,
)
from tondo.examples.demo.traffic import BackgroundTraffic, TrafficStats, open_prediction_client

RETRAIN_SETTINGS = {
    "train_until": format_time(NOVEMBER),
    "validate_until": format_time(DECEMBER),
    "baselines": "none",
}
"""Retraining settings: train through October, validate on November and test on December.

Baselines are skipped because the first training run already measured them.
"""
ROLLOUT = {
    "shadow": "5s",
    "steps": [25, 100],
    "every": "5s",
    "min_requests": 10,
    "abort_if": {"scores": 3, "late": 1},
}
"""The new version runs in shadow mode, then serves 25% of traffic, then 100%.

The limits are loose: it was trained on different months, so its scores may differ, and a small
machine may respond slowly during the rollout.
"""
_MAX_COLUMNS, _REQUEST_COUNT = 5, 100


@dataclass(frozen=True, slots=True)
class DriftStepResult(DemoStepResult):
    """The drift check's result and each retraining rule's decision."""

    drift: Mapping[str, Any]
    decisions: Mapping[str, Mapping[str, str]]

    @property
    def held(self) -> bool:
        """Whether columns were compared; drift itself is not a failure."""
        return int(self.drift["compared"]) > 0

    @property
    def lines(self) -> tuple[str, ...]:
        """Report lines with the drift summary, the top columns by PSI and rule decisions."""
        drift = self.drift
        window = " to ".join(
            format_local_time(parse_time(drift[bound])) for bound in ("from", "until")
        )
        top_columns = [
            f"{column['column']} {column['psi']:.2f}" for column in drift["columns"][:_MAX_COLUMNS]
        ]
        return (
            f"{window}: {drift['rows']:,} flights compared with the training data of version "
            f"{drift['version']}; {len(drift['drifted'])} of {drift['compared']} columns drifted",
            f"highest drift (PSI): {', '.join(top_columns)}",
            *(
                f"rule {name}: {decision['kind']}: {decision['why']}"
                for name, decision in self.decisions.items()
            ),
        )


@dataclass(frozen=True, slots=True)
class RetrainStepResult(DemoStepResult):
    """The result of retraining under load: the new version, if any, and response statistics.

    ``phases`` lists the rollout phases that the new version went through.
    """

    why: str
    trained: TrainStepResult | None
    champion: int
    answers: TrafficStats
    phases: tuple[str, ...] = ()

    @property
    def held(self) -> bool:
        """Whether no request failed and the new champion is being served."""
        trained_model = self.trained
        is_served = (
            trained_model is None
            or not trained_model.promoted
            or self.champion == trained_model.version
        )
        return is_served and self.answers.requests > 0 and not self.answers.failures

    @property
    def lines(self) -> tuple[str, ...]:
        """Report lines with the retraining outcome and request statistics."""
        trained_model, stats = self.trained, self.answers
        outcome = f"no retraining: {self.why}"
        if trained_model is not None:
            state = "is the new champion" if trained_model.promoted else "was not promoted"
            outcome = f"{FAMILY}:{trained_model.version} {state}: {trained_model.why}"
        versions = ", ".join(f"version {v}: {count:,}" for v, count in stats.versions.items())
        return (
            outcome,
            f"{stats.requests:,} predictions in the meantime, {stats.failures} failed ({versions})",
            *([f"rollout phases: {', '.join(self.phases)}"] if self.phases else []),
            *stats.problems,
        )


def detect_drift(context: DemoContext) -> DriftStepResult:
    """Compares December with the champion's training data, and evaluates the rules."""
    drift = check_drift(context.platform, MONITOR, (DECEMBER, NEW_YEAR), context.advance)
    decisions = evaluate_rules(context.platform, drift)
    return DriftStepResult(
        drift.data(),
        {name: {"kind": type(d).__name__, "why": d.why} for name, d in decisions.items()},
    )


def retrain(
    context: DemoContext, drift: DriftStepResult, period: ReplayPeriod
) -> RetrainStepResult:
    """Retrains if a rule triggered, while requests continue in the background."""
    requests = first_requests(context, period, _REQUEST_COUNT, period.end)
    events_before = _set_rollout(context)
    reasons = {name: decision["why"] for name, decision in drift.decisions.items()}
    rules = [
        name
        for name, rule_decision in drift.decisions.items()
        if rule_decision["kind"] == Retrain.__name__
    ]
    trained_model = None
    with open_prediction_client(context.platform, FAMILY) as predict:
        traffic = BackgroundTraffic(predict, requests).start()
        try:
            if rules:
                reason = run_reason(rules[0], Retrain(reasons[rules[0]]))
                request = RunRequest(
                    FAMILY, RETRAIN_SETTINGS, project=PROJECT_DIR, promote=True, why=reason
                )
                trained_model = parse_training_result(
                    submit_and_wait(context.platform, request, context.advance)
                )
            champion = wait_until_served(context)
            traffic.wait_for(champion)
        finally:
            stats = traffic.stop()
    with context.platform.catalog() as catalog:
        events = catalog.events("Deployment", DEPLOYMENT)[events_before:]
    return RetrainStepResult(
        why=reasons[rules[0]]
        if rules
        else "; ".join(reasons.values()) or "no rule uses this monitor",
        trained=trained_model,
        champion=champion,
        answers=stats,
        phases=tuple(event.data["to"] for event in events if event.action == "phase"),
    )


def _set_rollout(context: DemoContext) -> int:
    """Configures a staged rollout and returns the deployment's current event count."""
    with context.platform.catalog() as catalog:
        deployment = catalog.get("Deployment", DEPLOYMENT).resource
        events = len(catalog.events("Deployment", DEPLOYMENT))
    staged_deployment = make("Deployment", DEPLOYMENT, {**deployment.spec, "rollout": ROLLOUT})
    updated_deployment = replace(deployment, spec=staged_deployment.spec)
    with control(context.platform, "tondo demo") as control_client:
        control_client.ask(
            "apply", {**build_apply_arguments([updated_deployment], []), "actor": "tondo demo"}
        )
    return events
