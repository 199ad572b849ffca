"""The rollout of one deployment: a pure state machine.

``Pending → Validating → Staging → Steady ⇄ Degraded``. If a candidate is rejected, the last good
version keeps serving (``Degraded``). If the replicas cannot load it, it is rolled back
(``RollingBack → RolledBack``). If the target changes during a rollout, it is ``Superseded``.
A timeout is no verdict on the candidate, so it is retried with backoff.

With a rollout in stages, the candidate is first served beside the current version:
``Staging → Shadow → Canary → Promoting → Steady``. It is rolled back if it does worse. People can
pause it, resume it, promote the candidate early, or abort (``ORDERS``).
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
    Candidate,
    Counts,
    Progress,
    Replica,
    Verdict,
    enter,
)
from tondo.app.catalog.specs import RolloutSpec
from tondo.app.deployments.policy import rollout_hints as hints
from tondo.app.deployments.policy.rollout import Decision, Next, Stage, Stop, decide, stage_at
from tondo.app.errors import Conflict
from tondo.app.retries import backoff
from tondo.serving.arms.evidence import Tally, merged
from tondo.serving.arms.split import served_as
from tondo.serving.capacity.dedicated_replicas import NOTHING, Needs


@dataclass(frozen=True, slots=True)
class Deployment:
    """The spec of a deployment; ``reference`` is a version or an alias.

    ``tier`` is that of its project, ``part`` the part of the version that is served. ``replicas``
    says which ones serve it, and ``needs`` what its own ones need. Answers of a new version are
    late after ``late_us``. While it is ``frozen``, no rollout begins.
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
    needs: Needs = NOTHING
    late_us: int = 0
    frozen: bool = False


Replicas = Sequence[Replica] | None
"""What every replica serves; None while Serve does not answer."""


def advance(
    deployment: Deployment,
    progress: Progress,
    target: Candidate | str,
    replicas: Replicas,
    now: int,
    staging_timeout: int,
) -> Progress:
    """The next state of a deployment; the same state if there is nothing to do but wait.

    ``target`` is the resolved version, or why there is none. Validation happens elsewhere: a
    deployment stays in ``Validating`` until it has a verdict.
    """
    if progress.generation != deployment.generation:
        # After a change of its settings, a stage begins anew.
        progress = replace(progress, generation=deployment.generation, began=now)
    if isinstance(target, str):
        phase = DEGRADED if progress.serving else PENDING
        hint = hints.without_version(deployment.family, deployment.reference)
        bare = replace(progress, target=None, verdict=None, stage=-1, retries=0)
        return enter(bare, phase, now, target, hint=hint)
    if progress.target != target:
        return _retarget(progress, target, now)
    if progress.phase == VALIDATING:
        return _validated(deployment, progress, target, now)
    if progress.phase in (SUPERSEDED, PENDING):
        return _begin(progress, target, now)
    if progress.stage >= 0:
        return _beside(deployment, progress, target, replicas, now, staging_timeout)
    if progress.phase in (STAGING, PROMOTING):
        return _staged(deployment, progress, target, replicas, now, staging_timeout)
    if progress.phase == ROLLING_BACK:
        good = progress.serving
        assert good is not None
        if _loading(deployment.model, good, replicas)[0]:
            return progress
        return enter(progress, ROLLED_BACK, now, progress.message + _still(good), progress.hint)
    return _kept(deployment, progress, target, replicas, now)


def _retarget(progress: Progress, target: Candidate, now: int) -> Progress:
    moved = replace(progress, target=target, verdict=None, stage=-1, retries=0)
    is_in_flight = progress.stage >= 0 or progress.phase in (VALIDATING, STAGING, PROMOTING)
    if is_in_flight and progress.target is not None:
        message = f"version {progress.target.version} was superseded by {target.version}"
        return enter(moved, SUPERSEDED, now, message)
    return _begin(moved, target, now)


def _begin(progress: Progress, target: Candidate, now: int) -> Progress:
    """A version that was steady before needs no validation."""
    if target in (progress.serving, progress.previous):
        return enter(progress, STAGING, now, f"returning to version {target.version}")
    return enter(progress, VALIDATING, now, f"checking version {target.version}")


def _validated(deployment: Deployment, progress: Progress, target: Candidate, now: int) -> Progress:
    verdict = progress.verdict
    if verdict is None:
        return progress
    name, still = f"version {target.version}", _still(progress.serving)
    if verdict.transient:
        message = f"{name} could not be checked and will be retried: {verdict.refused}{still}"
        return _timed_out(deployment.name, progress, message, now)
    if verdict.refused:
        message = f"{name} was refused: {verdict.refused}{still}"
        return enter(progress, DEGRADED, now, message, _refusal_hint(deployment.name, progress))
    if progress.serving is None:
        return enter(progress, STAGING, now, f"loading {name}")
    if verdict.hint:
        message = f"{name} waits until its features are online{still}"
        return _waiting(progress, message, verdict.hint, _LOOK, now)
    if verdict.unfamiliar:
        why = f"these inputs differ from its training data: {verdict.unfamiliar}"
        message = f"{name} waits because {why}{still}"
        return _waiting(progress, message, hints.unfamiliar(deployment.name), 12 * _LOOK, now)
    if deployment.rollout is None:
        return enter(progress, STAGING, now, f"loading {name}")
    if deployment.frozen:
        message = f"{name} waits, because the error budget is spent"
        hint = hints.frozen(deployment.name)
        return enter(replace(progress, retries=0), VALIDATING, now, message, hint)
    return begun(progress, now)


def _waiting(progress: Progress, message: str, hint: str, every: int, now: int) -> Progress:
    """Waits for the features of a version, and looks again after a while (µs)."""
    if progress.hint != hint:
        return replace(enter(progress, VALIDATING, now, message, hint), began=now, retries=0)
    is_due = now - progress.began >= every
    return replace(progress, verdict=None, began=now) if is_due else progress


def _timed_out(name: str, progress: Progress, message: str, now: int) -> Progress:
    """Stays in ``Validating``, and asks for another verdict after a pause."""
    hint = f"To retry at once: tondo rollout resume {name}"
    if progress.hint != hint:
        return replace(enter(progress, VALIDATING, now, message, hint), began=now)
    return _retried(progress, now) if now - progress.began >= _pause(progress) else progress


def _pause(progress: Progress) -> int:
    """The wait (µs) before a retry. Asking a gate is cheap, but loading adds to the load."""
    assert progress.verdict is not None
    is_costly = progress.verdict.transient
    return backoff(progress.retries, _RETRY, _LONGEST_PAUSE) if is_costly else _RETRY


def _retried(progress: Progress, now: int) -> Progress:
    assert progress.verdict is not None
    message = f"trying again: {progress.verdict.refused}"
    again = replace(progress, verdict=None, retries=progress.retries + 1)
    return enter(again, VALIDATING, now, message)


def _refusal_hint(name: str, progress: Progress) -> str:
    advice = progress.verdict.hint if progress.verdict else ""
    has_fallback = progress.serving not in (None, progress.target) or progress.previous is not None
    return hints.after_refusal(name, advice, has_fallback=has_fallback)


def begun(progress: Progress, now: int) -> Progress:
    """Begins the rollout of a validated target."""
    assert progress.target is not None
    assert progress.serving is not None
    text = f"loading version {progress.target.version} beside version {progress.serving.version}"
    return enter(replace(progress, stage=0), STAGING, now, text)


def _beside(
    deployment: Deployment,
    progress: Progress,
    target: Candidate,
    replicas: Replicas,
    now: int,
    timeout: int,
) -> Progress:
    """The target is served beside the current version, in a stage of the rollout."""
    spec = deployment.rollout
    stage = stage_at(spec, progress.stage)
    if spec is None or stage is None:
        if progress.paused:
            why = "its rollout was removed while it was paused"
            return taken_back(deployment.name, progress, Verdict(why), now)
        return promoted(progress, now)
    problem, refused = _loading(served_as(deployment.model, stage.arm), target, replicas)
    if progress.phase == STAGING:
        if problem:
            return _loaded_later(deployment.name, progress, problem, refused, now, timeout)
        return _in_stage(progress, target, stage, now)
    if refused:
        return taken_back(deployment.name, progress, refused, now)
    if replicas is None:
        return progress
    evidence, since = _observed(deployment, replicas, stage)
    decision = decide(spec, stage, evidence, max(progress.began, since), now)
    after = _decided(deployment.name, progress, target, decision, spec, stage, now)
    counts = {arm: tally.counts() for arm, tally in evidence.items()}
    if after == progress and not _has_grown(progress.counts, counts):
        return progress
    return replace(after, counts=counts)


def _decided(
    name: str,
    progress: Progress,
    target: Candidate,
    decision: Decision,
    spec: RolloutSpec,
    stage: Stage,
    now: int,
) -> Progress:
    if isinstance(decision, Stop):
        return taken_back(name, progress, Verdict(decision.why, decision.hint), now)
    if progress.paused:
        return progress
    if isinstance(decision, Next):
        following = stage_at(spec, stage.number + 1)
        if following is None or following == stage:
            return promoted(progress, now)
        return _in_stage(progress, target, following, now)
    phase = INCONCLUSIVE if decision.unsure else stage.phase
    hint = hints.inconclusive(name) if decision.unsure else ""
    return enter(progress, phase, now, f"{stage.text(target.version)}: {decision.why}", hint)


def _in_stage(progress: Progress, target: Candidate, stage: Stage, now: int) -> Progress:
    begun = replace(progress, stage=stage.number, began=now, retries=0)
    return enter(begun, stage.phase, now, stage.text(target.version))


def _observed(
    deployment: Deployment, replicas: Sequence[Replica], stage: Stage
) -> tuple[Mapping[str, Tally], int]:
    """What the replicas observed in this stage, and since when (UTC µs) the first of them did."""
    slots = [slot for replica in replicas if (slot := replica.get(deployment.model))]
    reports = [s.evidence for s in slots if s.evidence.get("stage") == str(stage.number)]
    since = min((report["since"] for report in reports), default=0)
    return merged(report["arms"] for report in reports), since


def _has_grown(before: Counts, after: Counts) -> bool:
    """Whether there is a tenth more to tell, so that the status does not change all the time."""
    return any(
        count > before.get(arm, {}).get(name, 0) * 1.1
        for arm, counts in after.items()
        for name, count in counts.items()
    )


def promoted(progress: Progress, now: int) -> Progress:
    """Lets the target answer all requests."""
    assert progress.target is not None
    text = f"version {progress.target.version} takes over all requests"
    return enter(replace(progress, stage=-1), PROMOTING, now, text)


def _staged(
    deployment: Deployment,
    progress: Progress,
    target: Candidate,
    replicas: Replicas,
    now: int,
    timeout: int,
) -> Progress:
    problem, refused = _loading(deployment.model, target, replicas)
    if problem:
        return _loaded_later(deployment.name, progress, problem, refused, now, timeout)
    previous = progress.previous if progress.serving == target else progress.serving
    steady = replace(progress, serving=target, previous=previous, retries=0)
    return enter(steady, STEADY, now, f"version {target.version} is served")


def _loaded_later(
    name: str, progress: Progress, problem: str, refused: Verdict | None, now: int, timeout: int
) -> Progress:
    """Waits for the replicas, unless one refused the target or the time is over.

    The time begins anew after an outage, in which no replica could load anything.
    """
    if problem in OUTAGES:
        return replace(progress, operator_message=problem)
    if progress.operator_message in OUTAGES:
        return replace(progress, operator_message=problem, since=now)
    if not refused and now - progress.since < timeout:
        return replace(progress, operator_message=problem)
    late = Verdict(f"not loaded in time: {problem}", again=True, transient=True)
    return taken_back(name, progress, refused or late, now)


OUTAGES = ("Serve does not answer", "no replica is up")


def outage_of(model: str, progress: Progress, replicas: Replicas) -> str:
    """Why no replica is known to answer for a model; "" if one does, or if it has no version."""
    pushed = progress.pushed
    if pushed is None:
        return ""
    slots = [slot for replica in replicas or () if (slot := replica.get(model))]
    problem, refused = _loading(model, pushed, replicas)
    for slot in slots:
        # Until a replica has loaded a new version, it answers with the one before.
        has_version = slot.ready or slot.version not in (None, pushed.version)
        # A replica that has not tried to load it would probably fail like the others.
        if has_version and (slot.loaded or not refused):
            return ""
    if refused:
        return f"version {pushed.version} does not load: {refused.refused}"
    return problem if problem in OUTAGES else f"no replica has loaded version {pushed.version}"


def taken_back(name: str, progress: Progress, verdict: Verdict, now: int) -> Progress:
    """Returns a deployment to the version before the target."""
    target = progress.target
    assert target is not None
    marked = replace(progress, verdict=verdict, stage=-1)
    retry = " and will be retried" if verdict.again else ""
    message = f"version {target.version} was rolled back{retry}: {verdict.refused}"
    phase = DEGRADED if progress.serving in (None, target) else ROLLING_BACK
    return enter(marked, phase, now, message, _refusal_hint(name, marked))


def _kept(
    deployment: Deployment, progress: Progress, target: Candidate, replicas: Replicas, now: int
) -> Progress:
    """Steady, Degraded and RolledBack: checks that the replicas still serve the right version."""
    verdict = progress.verdict
    if verdict is not None and verdict.refused and target == progress.serving:
        # The replicas keep retrying a version that has served, so no refusal of it is final.
        progress = replace(progress, verdict=None)
    elif verdict is not None and verdict.refused:
        if verdict.again and now - progress.since >= _pause(progress):
            return _retried(progress, now)
        # Earlier releases stored hints without the name of the deployment.
        return replace(progress, hint=_refusal_hint(deployment.name, progress))
    if target != progress.serving:
        return enter(progress, VALIDATING, now, f"checking version {target.version}")
    problem, refused = _loading(deployment.model, target, replicas)
    if problem:
        why = f"{problem}: {refused.refused}" if refused else problem
        message = f"predictions may be slow or refused: {why}"
        return enter(progress, DEGRADED, now, message, operator_message=problem)
    troubles = (replica[deployment.model].reason for replica in replicas or ())
    trouble = next(filter(None, troubles), "")
    served = f"version {target.version} is served"
    return enter(progress, STEADY, now, f"{served}, but {trouble}" if trouble else served)


_RETRY, _LONGEST_PAUSE = 60_000_000, 900_000_000
_LOOK = 5_000_000


def _loading(name: str, candidate: Candidate, replicas: Replicas) -> tuple[str, Verdict | None]:
    """Why not every replica serves the candidate under this name, and why one refused it."""
    if replicas is None:
        return OUTAGES[0], None
    if not replicas:
        return OUTAGES[1], None
    slots = [replica.get(name) for replica in replicas]
    others = [slot for slot in slots if slot is None or not slot.serves(candidate)]
    failed = [slot for slot in others if slot is not None and slot.reason]
    ready = len(slots) - len(others)
    problem = f"{ready} of {len(slots)} replicas serve it" if others else ""
    if not failed:
        return problem, None
    worst = min(failed, key=lambda slot: slot.transient)
    return problem, Verdict(worst.reason, again=worst.transient, transient=worst.transient)


def _still(serving: Candidate | None) -> str:
    if serving is None:
        return "; nothing is served"
    return f"; version {serving.version} is still served"


Order = Callable[[str, Progress, str, int], Progress]
"""Takes the deployment's name and progress, who gave the order and why, and the time (UTC µs)."""


def pause(name: str, progress: Progress, why: str, now: int) -> Progress:
    """Keeps the share of the new version as it is. A limit that it exceeds still ends the stage."""
    if progress.stage < 0 or progress.paused or progress.phase == STAGING:
        raise _not_now(name, progress, "pause")
    return replace(progress, paused=True, message=f"paused {why}", hint=hints.paused(name))


def resume(name: str, progress: Progress, why: str, now: int) -> Progress:
    """Begins the paused stage again, or the whole rollout if it was taken back."""
    if progress.paused:
        return replace(progress, paused=False, began=now, message=f"resumed {why}", hint="")
    if progress.verdict is None or not progress.verdict.refused or progress.target is None:
        raise _not_now(name, progress, "resume")
    return enter(replace(progress, verdict=None, retries=0), VALIDATING, now, f"begun again {why}")


def promote(name: str, progress: Progress, why: str, now: int) -> Progress:
    """Skips the remaining stages, or begins with the first one in spite of a spent error budget."""
    passed = progress.verdict is not None and not progress.verdict.refused
    if progress.phase == VALIDATING and passed and progress.serving is not None:
        return replace(begun(progress, now), operator_message=f"begun early {why}")
    if progress.stage < 0:
        raise _not_now(name, progress, "promote")
    return replace(promoted(progress, now), operator_message=f"promoted early {why}")


def abort(name: str, progress: Progress, why: str, now: int) -> Progress:
    """Takes the new version back."""
    is_retried = progress.verdict is not None and progress.verdict.again
    is_loading = progress.phase in (VALIDATING, STAGING, PROMOTING)
    if progress.stage < 0 and not is_loading and not is_retried:
        raise _not_now(name, progress, "abort")
    return taken_back(name, progress, Verdict(f"aborted {why}"), now)


ORDERS: Mapping[str, Order] = {
    "pause": pause,
    "resume": resume,
    "promote": promote,
    "abort": abort,
}


def _not_now(name: str, progress: Progress, order: str) -> Conflict:
    hint = "A rollout begins when the deployment's version or alias changes."
    if progress.phase == ROLLED_BACK:
        hint = f"To retry it: tondo rollout resume {name}"
    return Conflict(f"there is no rollout to {order}: its phase is {progress.shown}", hint)
