"""Pure functions that assess how well a model is maintained."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from tondo.app.monitoring.quality.results.quality import ModelHealthFinding
from tondo.app.monitoring.slo import ROLLOUT_FREEZE_TIERS
from tondo.features.durations import DAY
from tondo.training.gallery import ModelVersion

_MAX_CHECK_AGE = 30 * DAY
"""The maximum age of a consistency check of served features."""


@dataclass(frozen=True, slots=True)
class DeploymentFacts:
    """A deployment's tier, safeguards and monitoring results.

    ``monitors`` maps the family's monitors to their phases. ``checked`` is the timestamp (UTC µs)
    and mismatch count of the last feature consistency check. ``spent`` is the fraction of the error
    budget consumed, or None if there were too few requests.
    """

    tier: int
    has_rollout: bool
    has_fallback: bool
    monitors: dict[str, str]
    checked: tuple[int, int] | None
    spent: float | None


def _finding(about: str, is_good: bool, what: str, hint: str) -> ModelHealthFinding:
    return {"about": about, "good": is_good, "what": what, "hint": hint}


def health_score(findings: Sequence[ModelHealthFinding]) -> float:
    """Returns the fraction of checks that passed."""
    return round(sum(finding["good"] for finding in findings) / len(findings), 2)


def assess_version(
    version: ModelVersion, owner: str, gate_failure: str, is_rebuildable: bool, now: int
) -> Iterator[ModelHealthFinding]:
    """Yields a model version's health findings. ``gate_failure`` describes any failed gate."""
    yield _finding(
        "owner", bool(owner), owner or "no owner is set", "Set an owner for the model's project."
    )
    metric_value, metric_name = version.primary, version.primary_metric
    text = (
        "no test metric recorded"
        if metric_value is None
        else f"{metric_name} {metric_value:.4g} on test rows"
    )
    yield _finding(
        "evaluation", metric_value is not None, text, "Retrain the model with a test period."
    )
    gate_summary = gate_failure or "all training gates passed"
    yield _finding(
        "gates", not gate_failure, gate_summary, "Train a version that passes the gates."
    )
    if not version.lineage.origin:
        lineage = version.lineage
        is_clean = bool(lineage.commit) and not lineage.dirty
        has_code = is_clean or "bundle" in version.inputs
        problem = "the training set was deleted" if has_code else "trained with uncommitted code"
        is_reproducible = has_code and is_rebuildable
        code = f"commit {lineage.commit[:12]}" if is_clean else "the applied code"
        summary = f"{code} and the training set are available"
        yield _finding(
            "origin",
            is_reproducible,
            summary if is_reproducible else problem,
            "Commit the code and retrain.",
        )
    if version.expires_at is not None:
        is_valid = version.expires_at > now
        text = "the version has not expired" if is_valid else "the version has expired"
        yield _finding("expiry", is_valid, text, "Train a new version.")


def assess_deployment(
    facts: DeploymentFacts, family: str, service: str, now: int
) -> Iterator[ModelHealthFinding]:
    """Yields the findings for a model's deployment."""
    phases = facts.monitors
    problems = ", ".join(
        f"Monitor/{n} is {p}" for n, p in phases.items() if p in ("Drifted", "Stale")
    )
    unchecked_monitors = ", ".join(
        f"Monitor/{n} was not checked" for n, p in phases.items() if p != "Steady"
    )
    if not phases:
        yield _finding("drift", False, "no monitor is configured", f"Add a Monitor for {family}.")
    else:
        yield _finding(
            "drift",
            not (problems or unchecked_monitors),
            problems or unchecked_monitors or "no drift",
            "Run tondo why.",
        )
    checked_at, mismatches = facts.checked or (0, 0)
    is_recent = checked_at >= now - _MAX_CHECK_AGE
    text = f"{mismatches} served features differed" if mismatches else "served features are correct"
    yield _finding(
        "features",
        is_recent and not mismatches,
        text if is_recent else "served features have not been checked in the last 30 days",
        f"Run tondo features check {service}",
    )
    if facts.spent is not None:
        budget_left = max(1 - facts.spent, 0.0)
        text = f"{budget_left:.0%} of the error budget is left"
        yield _finding("promise", budget_left > 0, text, "Run tondo slo.")
    if facts.tier in ROLLOUT_FREEZE_TIERS:
        safeguards = {"rollout": facts.has_rollout, "fallback": facts.has_fallback}
        missing_safeguards = " and no ".join(
            name for name, is_set in safeguards.items() if not is_set
        )
        text = (
            f"no {missing_safeguards} configured"
            if missing_safeguards
            else "rollout and fallback are configured"
        )
        yield _finding(
            "safeguards",
            not missing_safeguards,
            text,
            "Set a rollout and a fallback in the deployment.",
        )
