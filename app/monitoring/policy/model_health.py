"""Pure functions that assess how well a model is maintained."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from tondo.app.monitoring.results.quality import ModelHealthFinding
from tondo.app.slo.policy.service_levels import FROZEN_TIERS
from tondo.features.durations import DAY
from tondo.training.gallery import ModelVersion

_MAX_CHECK_AGE = 30 * DAY
"""The maximum age of a consistency check of served features."""


@dataclass(frozen=True, slots=True)
class DeploymentFacts:
    """A deployment's tier, safeguards and monitoring results.

    ``monitors`` has the phase of each monitor of its family. ``checked`` is when its features were
    last compared with the lake (UTC µs), and how many values differed. ``spent`` is the used share
    of its error budget, if there were enough requests.
    """

    tier: int
    has_rollout: bool
    has_fallback: bool
    monitors: dict[str, str]
    checked: tuple[int, int] | None
    spent: float | None


@dataclass(frozen=True, slots=True)
class Finding:
    """The result of one model health check, with a hint for fixing a failure."""

    about: str
    is_good: bool
    what: str
    hint: str = ""

    def data(self) -> ModelHealthFinding:
        """Returns the finding as JSON-serializable data."""
        return {"about": self.about, "good": self.is_good, "what": self.what, "hint": self.hint}


def score(findings: Sequence[Finding]) -> float:
    """Returns the fraction of checks that passed."""
    return round(sum(finding.is_good for finding in findings) / len(findings), 2)


def examine(
    version: ModelVersion, owner: str, held: str, is_rebuildable: bool, now: int
) -> Iterator[Finding]:
    """Yields the findings for a model version. ``held`` is why it failed its gates, if it did."""
    yield Finding("owner", bool(owner), owner or "it has no owner", "Set the owner of its project.")
    primary, name = version.primary, version.primary_metric
    text = "it has no test metric" if primary is None else f"{name} {primary:.4g} on test rows"
    yield Finding("evaluation", primary is not None, text, "Train it with a test period.")
    passed = held or "it passed its training gates"
    yield Finding("gates", not held, passed, "Train a better version.")
    if not version.lineage.origin:
        lineage = version.lineage
        is_clean = bool(lineage.commit) and not lineage.dirty
        problem = (
            "its training set was deleted" if is_clean else "it was trained on uncommitted code"
        )
        is_good = is_clean and is_rebuildable
        summary = f"commit {lineage.commit[:12]} and its training set are available"
        yield Finding(
            "origin", is_good, summary if is_good else problem, "Commit the code and retrain."
        )
    if version.expires_at is not None:
        is_valid = version.expires_at > now
        text = "it has not expired" if is_valid else "it has expired"
        yield Finding("expiry", is_valid, text, "Train a new version.")


def examine_deployment(
    deployed: DeploymentFacts, family: str, service: str, now: int
) -> Iterator[Finding]:
    """Yields the findings for a model's deployment."""
    phases = deployed.monitors
    bad = ", ".join(f"Monitor/{n} is {p}" for n, p in phases.items() if p in ("Drifted", "Stale"))
    unchecked = ", ".join(
        f"Monitor/{n} was not checked" for n, p in phases.items() if p != "Steady"
    )
    if not phases:
        yield Finding("drift", False, "no monitor watches it", f"Add a Monitor for {family}.")
    else:
        yield Finding(
            "drift", not (bad or unchecked), bad or unchecked or "no drift", "Run tondo why."
        )
    at, different = deployed.checked or (0, 0)
    is_recent = at >= now - _MAX_CHECK_AGE
    text = f"{different} served features differed" if different else "served features are correct"
    yield Finding(
        "features",
        is_recent and not different,
        text if is_recent else "its served features have not been checked in the last 30 days",
        f"Run tondo features check {service}",
    )
    if deployed.spent is not None:
        left = max(1 - deployed.spent, 0.0)
        text = f"{left:.0%} of the error budget is left"
        yield Finding("promise", left > 0, text, "Run tondo slo.")
    if deployed.tier in FROZEN_TIERS:
        safeguards = {"rollout": deployed.has_rollout, "fallback": deployed.has_fallback}
        missing = " and no ".join(name for name, is_set in safeguards.items() if not is_set)
        text = f"it has no {missing}" if missing else "it has a rollout and a fallback"
        yield Finding(
            "safeguards", not missing, text, "Set a rollout and a fallback in the deployment."
        )
