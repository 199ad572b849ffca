"""A deployment's rollout state, persisted in its status between control loop steps."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, replace
from typing import Any

from tondo.app.catalog.resources import Status, StatusCondition

PENDING, VALIDATING, STAGING, STEADY = "Pending", "Validating", "Staging", "Steady"
SHADOW, CANARY, PROMOTING = "Shadow", "Canary", "Promoting"
PAUSED, INCONCLUSIVE = "Paused", "Inconclusive"
DEGRADED, ROLLING_BACK, ROLLED_BACK = "Degraded", "RollingBack", "RolledBack"
SUPERSEDED = "Superseded"
STAGED_ROLLOUT_PHASES = (SHADOW, CANARY, INCONCLUSIVE)
"""Phases in which a new version is served alongside the current version, unless paused."""
_OUTAGE_PREFIX = "nothing answers: "


@dataclass(frozen=True, slots=True)
class VersionCandidate:
    """Identifies a model version by its number and its package (or package part) digest."""

    version: int
    digest: str


@dataclass(frozen=True, slots=True)
class ValidationVerdict:
    """The result of validating a version before rollout.

    Attributes:
        refused: The reason for rejection; empty if the version passed.
        hint: The suggested fix. A hint on a passing verdict means some features are not online yet.
        again: Whether validation may be retried.
        answers: The output kind, if the model outputs several numbers.
        unfamiliar: The inputs that differ from the training data.
        transient: Whether a timeout or outage prevented checking or loading the version.
        pending: Whether it is refused only until a run has checked it.
    """

    refused: str = ""
    hint: str = ""
    again: bool = False
    answers: str = ""
    unfamiliar: str = ""
    transient: bool = False
    pending: bool = False


@dataclass(frozen=True, slots=True)
class ReplicaModelReport:
    """A model's serving status as reported by one replica.

    ``evidence`` holds per-version observations while several versions are serving. ``generation``
    identifies the serving state in use. ``transient`` is true if ``reason`` is a timeout or an
    outage. A model that is ready but not ``loaded`` is loaded on demand. ``tensor_use`` says how
    clients have lately called it under /v2.
    """

    version: int | None
    digest: str
    ready: bool
    reason: str = ""
    evidence: Mapping[str, Any] = field(default_factory=dict)
    generation: int = 0
    transient: bool = False
    loaded: bool = True
    tensor_use: str = ""

    def is_serving(self, candidate: VersionCandidate) -> bool:
        """Whether the replica is ready to serve this version."""
        return self.ready and (self.version, self.digest) == (candidate.version, candidate.digest)


ReplicaReports = Mapping[str, ReplicaModelReport]
RequestCounts = Mapping[str, Mapping[str, int]]
"""Request counts by arm and outcome."""


@dataclass(frozen=True, slots=True)
class RolloutProgress:
    """A deployment's rollout state, stored between control loop steps.

    Attributes:
        target: The version to roll out.
        serving: The last version that reached Steady.
        previous: The steady version before ``serving``, unless it was rolled back.
        since: When the phase started (UTC µs).
        apart: The status of the model's dedicated replicas, if any.
        stage: The rollout stage while both versions are served; otherwise negative.
        began: When the stage started (UTC µs).
        paused: Whether the stage is paused.
        counts: Each version's request counts in the latest stage.
        retries: The number of retries after transient failures.
        outage: The cause of the current outage, if any. An outage can occur in any phase.
        is_rollback: Whether ``tondo rollout undo`` chose the target, which then skips the stages.
    """

    phase: str = PENDING
    generation: int = 0
    target: VersionCandidate | None = None
    serving: VersionCandidate | None = None
    previous: VersionCandidate | None = None
    verdict: ValidationVerdict | None = None
    since: int = 0
    message: str = ""
    operator_message: str = ""
    hint: str = ""
    apart: str = ""
    stage: int = -1
    began: int = 0
    paused: bool = False
    counts: RequestCounts = field(default_factory=dict)
    retries: int = 0
    outage: str = ""
    is_rollback: bool = False

    @property
    def is_returning(self) -> bool:
        """Whether a rollback is under way, and nothing has held it up."""
        is_checking = self.phase == VALIDATING and not self.hint
        return self.is_rollback and (is_checking or self.phase == STAGING)

    @property
    def is_serving(self) -> bool:
        """Whether any version is serving requests."""
        return self.primary_version is not None and not self.outage

    @property
    def display_phase(self) -> str:
        """The phase shown to users: Paused if the rollout is paused, otherwise ``phase``."""
        return PAUSED if self.paused else self.phase

    @property
    def secondary_version(self) -> VersionCandidate | None:
        """The shadow or canary version to serve alongside the primary version, if any."""
        return self.target if self.stage >= 0 else None

    @property
    def primary_version(self) -> VersionCandidate | None:
        """The primary version that replicas should serve, if any."""
        if self.target is not None and self._may_serve_target:
            return self.target
        return self.serving

    @property
    def _may_serve_target(self) -> bool:
        if self.stage >= 0:
            return False
        if self.phase in (STAGING, PROMOTING, STEADY):
            return True
        return self.phase == DEGRADED and self.target == self.serving


def enter_phase(
    progress: RolloutProgress,
    phase: str,
    now: int,
    message: str,
    hint: str = "",
    operator_message: str = "",
) -> RolloutProgress:
    """Returns ``progress`` in the given phase. The start time resets only if the phase changes."""
    phase_start = progress.since if progress.phase == phase else now
    return replace(
        progress,
        phase=phase,
        since=phase_start,
        paused=False,
        message=message,
        hint=hint,
        operator_message=operator_message,
    )


def status_from_progress(progress: RolloutProgress, now: int, previous_status: Status) -> Status:
    """Converts rollout progress to a status with Ready and Serving conditions."""
    phase = progress.display_phase
    conditions = [
        StatusCondition(
            "Ready",
            progress.phase == STEADY,
            phase,
            progress.message,
            progress.operator_message,
            progress.hint,
        ),
        StatusCondition("Serving", progress.is_serving, phase, _serving_message(progress)),
    ]
    if progress.apart:
        conditions.append(
            StatusCondition(
                "Apart", progress.apart == DEDICATED_REPLICAS_READY, "Replicas", progress.apart
            )
        )
    updated_conditions = [
        condition.with_transition_time(previous_status, now) for condition in conditions
    ]
    previous_serving_condition = previous_status.condition("Serving")
    if (
        progress.outage
        and previous_serving_condition is not None
        and not previous_serving_condition.status
    ):
        updated_conditions[1] = replace(
            updated_conditions[1], at=previous_serving_condition.at
        )  # an outage lasts across phases
    return Status(
        progress.generation, phase, tuple(updated_conditions), _serialize_progress(progress)
    )


def _serving_message(progress: RolloutProgress) -> str:
    if progress.outage:
        return f"{_OUTAGE_PREFIX}{progress.outage}"
    current_version = progress.serving or progress.primary_version
    return f"version {current_version.version} answers" if current_version else "nothing answers"


def _serialize_progress(progress: RolloutProgress) -> dict[str, Any]:
    """Serializes the progress for the status detail."""
    is_timed = progress.stage >= 0 or (progress.phase == VALIDATING and progress.began)
    verdict = progress.verdict and asdict(progress.verdict)
    # Stored outside the verdict, because earlier releases reject unknown fields there.
    is_transient = verdict.pop("transient") if verdict else False
    if verdict:
        del verdict["answers"]
        verdict = {k: v for k, v in verdict.items() if v or k not in ("unfamiliar", "pending")}
    return {
        "target": progress.target and asdict(progress.target),
        "serving": progress.serving and asdict(progress.serving),
        "previous": progress.previous and asdict(progress.previous),
        "verdict": verdict,
        "since": progress.since,
        **({"apart": progress.apart} if progress.apart else {}),
        **({"stage": progress.stage} if progress.stage >= 0 else {}),
        **({"began": progress.began} if is_timed else {}),
        **({"paused": progress.phase} if progress.paused else {}),
        **({"counts": progress.counts} if progress.counts else {}),
        **({"transient": True} if is_transient else {}),
        **({"retries": progress.retries} if progress.retries else {}),
        **({"rollback": True} if progress.is_rollback else {}),
    }


def progress_from_status(status: Status) -> RolloutProgress:
    """Restores the rollout progress from a deployment's status."""
    if not status.detail:
        return RolloutProgress()
    ready_condition, serving_condition = status.condition("Ready"), status.condition("Serving")
    detail = status.detail
    verdict = detail.get("verdict")
    return RolloutProgress(
        phase=detail.get("paused") or status.phase or PENDING,
        generation=status.observed_generation,
        target=_parse_candidate(detail.get("target")),
        serving=_parse_candidate(detail.get("serving")),
        previous=_parse_candidate(detail.get("previous")),
        verdict=ValidationVerdict(**verdict, transient="transient" in detail) if verdict else None,
        since=int(detail.get("since", 0)),
        message=ready_condition.message if ready_condition else "",
        operator_message=ready_condition.operator_message if ready_condition else "",
        hint=ready_condition.hint if ready_condition else "",
        apart=detail.get("apart", ""),
        stage=int(detail.get("stage", -1)),
        began=int(detail.get("began", 0)),
        paused="paused" in detail,
        counts=detail.get("counts", {}),
        retries=int(detail.get("retries", 0)),
        is_rollback="rollback" in detail,
        outage=serving_condition.message.partition(_OUTAGE_PREFIX)[2] if serving_condition else "",
    )


def _parse_candidate(data: Mapping[str, Any] | None) -> VersionCandidate | None:
    return VersionCandidate(data["version"], data["digest"]) if data else None


DEDICATED_REPLICAS_READY = "its own replicas answer"
