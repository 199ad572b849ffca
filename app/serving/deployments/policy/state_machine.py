"""A pure state machine for a deployment's rollout.

``Pending → Validating → Staging → Steady ⇄ Degraded``. If a candidate is rejected, the last good
version keeps serving (``Degraded``). If the replicas cannot load it, it is rolled back
(``RollingBack → RolledBack``). If the target changes during a rollout, it is ``Superseded``.
A timeout is treated as transient and retried with backoff.

In a staged rollout, the candidate first runs alongside the current version:
``Staging → Shadow → Canary → Promoting → Steady``. It is rolled back if it regresses. Users can
pause it, resume it, promote the candidate early, or abort (``ORDERS``).

A rollback (``start_rollback``) skips the stages, and finishes before the next rollout begins.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace

from tondo.app.catalog.deployment_status import (
    DEGRADED,
    INCONCLUSIVE,
    PENDING,
    PROMOTING,
    ROLLED_BACK,
    ROLLING_BACK,
    STAGING,
    STEADY,
    SUPERSEDED,
    VALIDATING,
    ReplicaReports,
    RequestCounts,
    RolloutProgress,
    ValidationVerdict,
    VersionCandidate,
    enter_phase,
)
from tondo.app.catalog.specs import RolloutSpec
from tondo.app.errors import Conflict
from tondo.app.retries import backoff_delay
from tondo.app.serving.deployments.policy import rollout_hints as hints
from tondo.app.serving.deployments.policy.rollout import (
    AbortRollout,
    AdvanceStage,
    Stage,
    StageDecision,
    decide_stage,
    stage_at,
)
from tondo.serving.arms.evidence import Tally, merge_tallies
from tondo.serving.arms.split import serving_name
from tondo.serving.capacity.dedicated_replicas import (
    DEFAULT_LIMITS,
    NO_RESOURCES,
    ReplicaLimits,
    ReplicaResources,
)


@dataclass(frozen=True, slots=True)
class Deployment:
    """A deployment's desired state.

    Attributes:
        reference: The version number or alias to serve.
        tier: The project's tier.
        part: The part of the model to serve, such as one tower of a two-tower model.
        replicas: The replica mode.
        needs: The requirements for dedicated replicas.
        late_us: The latency above which a new version's response counts as late.
        frozen: Whether new rollouts are blocked.
        limits: The bounds on the number of dedicated replicas.
        needs_gpu: Whether the model should be scored on a GPU at any load.
    """

    name: str
    model: str
    family: str
    reference: int | str
    generation: int = 1
    tier: int = 3
    part: str = ""
    rollout: RolloutSpec | None = None
    replicas: str = "shared"
    needs: ReplicaResources = NO_RESOURCES
    late_us: int = 0
    frozen: bool = False
    limits: ReplicaLimits = DEFAULT_LIMITS
    needs_gpu: bool = False


ReplicaStates = Sequence[ReplicaReports] | None
"""The models on each replica, or None while Ray Serve is not responding."""


def advance(
    deployment: Deployment,
    progress: RolloutProgress,
    target: VersionCandidate | str,
    replicas: ReplicaStates,
    now: int,
    staging_timeout: int,
) -> RolloutProgress:
    """Returns a deployment's next state, or the current state if no transition is due.

    ``target`` is the resolved version, or an error message if resolution failed. The caller runs
    validation, and the deployment stays in ``Validating`` until a verdict is recorded.
    """
    if progress.generation != deployment.generation:
        # Changing the spec restarts the current stage.
        progress = replace(progress, generation=deployment.generation, began=now)
    if isinstance(target, str):
        phase = DEGRADED if progress.serving else PENDING
        hint = hints.missing_version_hint(deployment.family, deployment.reference)
        state = replace(progress, target=None, verdict=None, stage=-1, retries=0, is_rollback=False)
        return enter_phase(state, phase, now, target, hint=hint)
    if progress.is_returning and progress.target is not None:
        # Otherwise the version that was rolled back would serve throughout the next rollout.
        target = progress.target
    if progress.target != target:
        return _retarget(progress, target, now)
    if progress.phase == VALIDATING:
        return _apply_verdict(deployment, progress, target, now)
    if progress.phase in (SUPERSEDED, PENDING):
        return _start_target(progress, target, now)
    if progress.stage >= 0:
        return _advance_stage(deployment, progress, target, replicas, now, staging_timeout)
    if progress.phase in (STAGING, PROMOTING):
        return _advance_staging(deployment, progress, target, replicas, now, staging_timeout)
    if progress.phase == ROLLING_BACK:
        last_good_version = progress.serving
        assert last_good_version is not None
        if _load_status(deployment.model, last_good_version, replicas)[0]:
            return progress
        return enter_phase(
            progress,
            ROLLED_BACK,
            now,
            progress.message + _serving_suffix(last_good_version),
            progress.hint,
        )
    return _verify_serving(deployment, progress, target, replicas, now)


def _retarget(progress: RolloutProgress, target: VersionCandidate, now: int) -> RolloutProgress:
    state = replace(progress, target=target, verdict=None, stage=-1, retries=0, is_rollback=False)
    is_in_flight = progress.stage >= 0 or progress.phase in (VALIDATING, STAGING, PROMOTING)
    if is_in_flight and progress.target is not None:
        message = f"version {progress.target.version} was superseded by {target.version}"
        return enter_phase(state, SUPERSEDED, now, message)
    return _start_target(state, target, now)


def start_rollback(
    progress: RolloutProgress, target: VersionCandidate, now: int
) -> RolloutProgress:
    """Abandons any rollout, and returns to an earlier version without stages."""
    state = replace(progress, target=target, verdict=None, stage=-1, retries=0, is_rollback=True)
    return _start_target(state, target, now)


def _start_target(progress: RolloutProgress, target: VersionCandidate, now: int) -> RolloutProgress:
    """Starts validating the target, or loads it directly if it has served before."""
    if target in (progress.serving, progress.previous):
        return enter_phase(progress, STAGING, now, f"returning to version {target.version}")
    return enter_phase(progress, VALIDATING, now, f"checking version {target.version}")


def _apply_verdict(
    deployment: Deployment, progress: RolloutProgress, target: VersionCandidate, now: int
) -> RolloutProgress:
    verdict = progress.verdict
    if verdict is None:
        return progress
    name, suffix = f"version {target.version}", _serving_suffix(progress.serving)
    if verdict.pending:
        message = f"{name} is waiting, because {verdict.refused}{suffix}"
        return _wait(progress, message, verdict.hint, _POLL_INTERVAL, now)
    if verdict.transient:
        message = f"{name} could not be checked and will be retried: {verdict.refused}{suffix}"
        return _handle_timeout(deployment.name, progress, message, now)
    if verdict.refused:
        message = f"{name} was refused: {verdict.refused}{suffix}"
        return enter_phase(
            progress, DEGRADED, now, message, _rejection_hint(deployment.name, progress)
        )
    if progress.serving is None:
        return enter_phase(progress, STAGING, now, f"loading {name}")
    if verdict.hint:
        message = f"{name} is waiting until its features are online{suffix}"
        return _wait(progress, message, verdict.hint, _POLL_INTERVAL, now)
    if verdict.unfamiliar:
        reason = f"these inputs differ from its training data: {verdict.unfamiliar}"
        message = f"{name} is on hold because {reason}{suffix}"
        return _wait(
            progress, message, hints.input_drift_hint(deployment.name), 12 * _POLL_INTERVAL, now
        )
    if deployment.rollout is None:
        return enter_phase(progress, STAGING, now, f"loading {name}")
    if deployment.frozen and not progress.is_rollback:
        message = f"{name} is on hold because the error budget is exhausted"
        hint = hints.budget_freeze_hint(deployment.name)
        return enter_phase(replace(progress, retries=0), VALIDATING, now, message, hint)
    return start_rollout(progress, now)


def _wait(
    progress: RolloutProgress, message: str, hint: str, interval: int, now: int
) -> RolloutProgress:
    """Stays in ``Validating``, and validates again after ``interval`` µs."""
    if progress.hint != hint:
        return replace(enter_phase(progress, VALIDATING, now, message, hint), began=now, retries=0)
    is_due = now - progress.began >= interval
    return replace(progress, verdict=None, began=now) if is_due else progress


def _handle_timeout(
    name: str, progress: RolloutProgress, message: str, now: int
) -> RolloutProgress:
    """Stays in ``Validating``, and retries the validation after a backoff."""
    hint = f"To retry now: tondo rollout resume {name}"
    if progress.hint != hint:
        return replace(enter_phase(progress, VALIDATING, now, message, hint), began=now)
    return _retry(progress, now) if now - progress.began >= _retry_delay(progress) else progress


def _retry_delay(progress: RolloutProgress) -> int:
    """Returns the retry delay (µs). Backoff applies to load failures, but not to gate checks."""
    assert progress.verdict is not None
    needs_backoff = progress.verdict.transient
    return (
        backoff_delay(progress.retries, _RETRY_DELAY, _MAX_BACKOFF)
        if needs_backoff
        else _RETRY_DELAY
    )


def _retry(progress: RolloutProgress, now: int) -> RolloutProgress:
    assert progress.verdict is not None
    message = f"retrying: {progress.verdict.refused}"
    state = replace(progress, verdict=None, retries=progress.retries + 1)
    return enter_phase(state, VALIDATING, now, message)


def _rejection_hint(name: str, progress: RolloutProgress) -> str:
    advice = progress.verdict.hint if progress.verdict else ""
    target, serving = progress.target, progress.serving
    if target is None or serving is None or (serving == target and progress.previous is None):
        return hints.rejected_version_hint(name, advice)
    versions = f"--from {target.version}"
    versions += f" --to {serving.version}" if serving.version != target.version else ""
    return hints.rejected_version_hint(name, advice, versions)


def start_rollout(progress: RolloutProgress, now: int) -> RolloutProgress:
    """Starts the rollout of a validated target."""
    assert progress.target is not None
    assert progress.serving is not None
    if progress.is_rollback:
        text = f"returning to version {progress.target.version}"
        return enter_phase(progress, STAGING, now, text)
    text = f"loading version {progress.target.version} alongside version {progress.serving.version}"
    return enter_phase(replace(progress, stage=0), STAGING, now, text)


def _advance_stage(
    deployment: Deployment,
    progress: RolloutProgress,
    target: VersionCandidate,
    replicas: ReplicaStates,
    now: int,
    timeout: int,
) -> RolloutProgress:
    """Advances a shadow or canary stage, where the target runs next to the current version."""
    spec = deployment.rollout
    stage = stage_at(spec, progress.stage)
    if spec is None or stage is None:
        if progress.paused:
            reason = "the rollout was removed from the deployment while paused"
            return roll_back(deployment.name, progress, ValidationVerdict(reason), now)
        return promote_target(progress, now)
    problem, failure = _load_status(serving_name(deployment.model, stage.arm), target, replicas)
    if progress.phase == STAGING:
        if problem:
            return _wait_for_load(deployment.name, progress, problem, failure, now, timeout)
        return _enter_stage(progress, target, stage, now)
    if failure:
        return roll_back(deployment.name, progress, failure, now)
    if replicas is None:
        return progress
    evidence, evidence_start = _collect_evidence(deployment, replicas, stage)
    decision = decide_stage(spec, stage, evidence, max(progress.began, evidence_start), now)
    new_progress = _apply_decision(deployment.name, progress, target, decision, spec, stage, now)
    counts = {arm: tally.counts() for arm, tally in evidence.items()}
    if new_progress == progress and not _have_counts_grown(progress.counts, counts):
        return progress
    return replace(new_progress, counts=counts)


def _apply_decision(
    name: str,
    progress: RolloutProgress,
    target: VersionCandidate,
    decision: StageDecision,
    spec: RolloutSpec,
    stage: Stage,
    now: int,
) -> RolloutProgress:
    if isinstance(decision, AbortRollout):
        return roll_back(name, progress, ValidationVerdict(decision.why, decision.hint), now)
    if progress.paused:
        return progress
    if isinstance(decision, AdvanceStage):
        next_stage = stage_at(spec, stage.number + 1)
        if next_stage is None or next_stage == stage:
            return promote_target(progress, now)
        return _enter_stage(progress, target, next_stage, now)
    phase = INCONCLUSIVE if decision.unsure else stage.phase
    hint = hints.inconclusive_hint(name) if decision.unsure else ""
    return enter_phase(progress, phase, now, f"{stage.text(target.version)}: {decision.why}", hint)


def _enter_stage(
    progress: RolloutProgress, target: VersionCandidate, stage: Stage, now: int
) -> RolloutProgress:
    state = replace(progress, stage=stage.number, began=now, retries=0)
    return enter_phase(state, stage.phase, now, stage.text(target.version))


def _collect_evidence(
    deployment: Deployment, replicas: Sequence[ReplicaReports], stage: Stage
) -> tuple[Mapping[str, Tally], int]:
    """Returns the replicas' request metrics for a stage, and their start timestamp (UTC µs)."""
    slots = [slot for replica in replicas if (slot := replica.get(deployment.model))]
    reports = [s.evidence for s in slots if s.evidence.get("stage") == str(stage.number)]
    evidence_start = min((report["since"] for report in reports), default=0)
    return merge_tallies(report["arms"] for report in reports), evidence_start


def _have_counts_grown(old_counts: RequestCounts, new_counts: RequestCounts) -> bool:
    """Returns whether any request count grew by over 10%. Used to throttle status updates."""
    return any(
        count > old_counts.get(arm, {}).get(name, 0) * 1.1
        for arm, counts in new_counts.items()
        for name, count in counts.items()
    )


def promote_target(progress: RolloutProgress, now: int) -> RolloutProgress:
    """Routes all traffic to the target version."""
    assert progress.target is not None
    text = f"version {progress.target.version} is taking over all traffic"
    return enter_phase(replace(progress, stage=-1), PROMOTING, now, text)


def _advance_staging(
    deployment: Deployment,
    progress: RolloutProgress,
    target: VersionCandidate,
    replicas: ReplicaStates,
    now: int,
    timeout: int,
) -> RolloutProgress:
    problem, failure = _load_status(deployment.model, target, replicas)
    if problem:
        return _wait_for_load(deployment.name, progress, problem, failure, now, timeout)
    previous_version = progress.previous
    if progress.serving != target:
        # A version that was rolled back needs validation and all stages to come back.
        is_return = progress.is_rollback or target == progress.previous
        previous_version = None if is_return else progress.serving
    steady_state = replace(progress, serving=target, previous=previous_version, retries=0)
    return enter_phase(steady_state, STEADY, now, f"version {target.version} is served")


def _wait_for_load(
    name: str,
    progress: RolloutProgress,
    problem: str,
    failure: ValidationVerdict | None,
    now: int,
    timeout: int,
) -> RolloutProgress:
    """Waits for the replicas to load the target, and rolls back on failure or timeout.

    The timeout resets after an outage, because replicas cannot load models while they are down.
    """
    if problem in OUTAGE_MESSAGES:
        return replace(progress, operator_message=problem)
    # A rollback may have been ordered long before the loop has asked for its version.
    is_first_wait = progress.is_rollback and not progress.operator_message
    if progress.operator_message in OUTAGE_MESSAGES or is_first_wait:
        return replace(progress, operator_message=problem, since=now)
    if not failure and now - progress.since < timeout:
        return replace(progress, operator_message=problem)
    timeout_verdict = ValidationVerdict(f"loading timed out: {problem}", again=True, transient=True)
    return roll_back(name, progress, failure or timeout_verdict, now)


OUTAGE_MESSAGES = ("Serve does not answer", "no replica is up")


def describe_outage(model: str, progress: RolloutProgress, replicas: ReplicaStates) -> str:
    """Returns the reason for a model's outage, or "" if it is serving or has no version yet."""
    pushed_candidate = progress.primary_version
    if pushed_candidate is None:
        return ""
    slots = [slot for replica in replicas or () if (slot := replica.get(model))]
    problem, failure = _load_status(model, pushed_candidate, replicas)
    for slot in slots:
        # Until a replica has loaded a new version, it serves the previous one.
        has_version = slot.ready or slot.version not in (None, pushed_candidate.version)
        # A replica that has not tried to load it would probably fail like the others.
        if has_version and (slot.loaded or not failure):
            return ""
    if failure:
        return f"version {pushed_candidate.version} failed to load: {failure.refused}"
    return (
        problem
        if problem in OUTAGE_MESSAGES
        else f"no replica has loaded version {pushed_candidate.version}"
    )


def roll_back(
    name: str, progress: RolloutProgress, verdict: ValidationVerdict, now: int
) -> RolloutProgress:
    """Rolls a deployment back to the version that served before the target."""
    target = progress.target
    assert target is not None
    state = replace(progress, verdict=verdict, stage=-1)
    retry_note = " and will be retried" if verdict.again else ""
    message = f"version {target.version} was rolled back{retry_note}: {verdict.refused}"
    phase = DEGRADED if progress.serving in (None, target) else ROLLING_BACK
    return enter_phase(state, phase, now, message, _rejection_hint(name, state))


def _verify_serving(
    deployment: Deployment,
    progress: RolloutProgress,
    target: VersionCandidate,
    replicas: ReplicaStates,
    now: int,
) -> RolloutProgress:
    """Checks that the replicas still serve the expected version once a rollout has settled."""
    verdict = progress.verdict
    if verdict is not None and verdict.refused and target == progress.serving:
        # Replicas keep retrying a previously served version, so its load failures are transient.
        progress = replace(progress, verdict=None)
    elif verdict is not None and verdict.refused:
        if verdict.again and now - progress.since >= _retry_delay(progress):
            return _retry(progress, now)
        # Earlier releases stored hints without the name of the deployment.
        return replace(progress, hint=_rejection_hint(deployment.name, progress))
    if target != progress.serving:
        return enter_phase(progress, VALIDATING, now, f"checking version {target.version}")
    problem, failure = _load_status(deployment.model, target, replicas)
    if problem:
        detail = f"{problem}: {failure.refused}" if failure else problem
        message = f"predictions may be slow or rejected: {detail}"
        return enter_phase(progress, DEGRADED, now, message, operator_message=problem)
    reasons = (replica[deployment.model].reason for replica in replicas or ())
    reason = next(filter(None, reasons), "")
    summary = f"version {target.version} is served"
    return enter_phase(progress, STEADY, now, f"{summary}, but {reason}" if reason else summary)


_RETRY_DELAY, _MAX_BACKOFF = 60_000_000, 900_000_000
_POLL_INTERVAL = 5_000_000


def _load_status(
    name: str, candidate: VersionCandidate, replicas: ReplicaStates
) -> tuple[str, ValidationVerdict | None]:
    """Returns why the candidate is not on every replica yet, and any load failure."""
    if replicas is None:
        return OUTAGE_MESSAGES[0], None
    if not replicas:
        return OUTAGE_MESSAGES[1], None
    slots = [replica.get(name) for replica in replicas]
    unready_slots = [slot for slot in slots if slot is None or not slot.is_serving(candidate)]
    failed_slots = [slot for slot in unready_slots if slot is not None and slot.reason]
    ready_count = len(slots) - len(unready_slots)
    problem = f"{ready_count} of {len(slots)} replicas serve this version" if unready_slots else ""
    if not failed_slots:
        return problem, None
    worst_slot = min(failed_slots, key=lambda slot: slot.transient)
    return problem, ValidationVerdict(
        worst_slot.reason, again=worst_slot.transient, transient=worst_slot.transient
    )


def _serving_suffix(serving: VersionCandidate | None) -> str:
    if serving is None:
        return "; nothing is served"
    return f"; version {serving.version} is still served"


RolloutAction = Callable[[str, RolloutProgress, str, int], RolloutProgress]
"""A user action. Takes the deployment name, progress, actor and reason, and time (UTC µs)."""


def pause(name: str, progress: RolloutProgress, why: str, now: int) -> RolloutProgress:
    """Freezes the traffic split. The new version is still rolled back if it exceeds a limit."""
    if progress.stage < 0 or progress.paused or progress.phase == STAGING:
        raise _wrong_phase_error(name, progress, "pause")
    return replace(progress, paused=True, message=f"paused {why}", hint=hints.paused_hint(name))


def resume(name: str, progress: RolloutProgress, why: str, now: int) -> RolloutProgress:
    """Restarts the paused stage, or the whole rollout if it was rolled back."""
    if progress.paused:
        return replace(progress, paused=False, began=now, message=f"resumed {why}", hint="")
    if progress.verdict is None or not progress.verdict.refused or progress.target is None:
        raise _wrong_phase_error(name, progress, "resume")
    return enter_phase(
        replace(progress, verdict=None, retries=0), VALIDATING, now, f"restarted {why}"
    )


def promote(name: str, progress: RolloutProgress, why: str, now: int) -> RolloutProgress:
    """Skips the remaining stages, or starts a rollout that the error budget has blocked."""
    is_validated = progress.verdict is not None and not progress.verdict.refused
    if progress.phase == VALIDATING and is_validated and progress.serving is not None:
        return replace(start_rollout(progress, now), operator_message=f"started early {why}")
    if progress.stage < 0:
        raise _wrong_phase_error(name, progress, "promote")
    return replace(promote_target(progress, now), operator_message=f"promoted early {why}")


def abort(name: str, progress: RolloutProgress, why: str, now: int) -> RolloutProgress:
    """Rolls the new version back."""
    if progress.is_returning:  # aborting would bring back the version that was rolled back
        raise Conflict(
            f"no rollout to abort: {name} is already being rolled back",
            f"To follow it: tondo rollout status {name}",
        )
    will_retry = progress.verdict is not None and progress.verdict.again
    is_loading = progress.phase in (VALIDATING, STAGING, PROMOTING)
    if progress.stage < 0 and not is_loading and not will_retry:
        raise _wrong_phase_error(name, progress, "abort")
    return roll_back(name, progress, ValidationVerdict(f"aborted {why}"), now)


ROLLOUT_ACTIONS: Mapping[str, RolloutAction] = {
    "pause": pause,
    "resume": resume,
    "promote": promote,
    "abort": abort,
}


def _wrong_phase_error(name: str, progress: RolloutProgress, action: str) -> Conflict:
    hint = "A rollout starts when the deployment's version or alias changes."
    if progress.phase == ROLLED_BACK:
        hint = f"To retry it: tondo rollout resume {name}"
    return Conflict(
        f"no rollout to {action}: the deployment's phase is {progress.display_phase}", hint
    )
