"""Runs a replay: reads the log, reproduces it, and compares it with a candidate."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from tondo.app.errors import Conflict
from tondo.app.installation.compose import Platform
from tondo.app.installation.pending_erasures import wait_for_erasures
from tondo.app.replay.policy.comparison.batch import ComparisonSettings
from tondo.app.replay.policy.verdict import Limits, judge
from tondo.app.replay.results.comparison import ReplayCheck, ReplayComparison, ReplayVerdict
from tondo.app.replay.results.replay import ReplayCandidate, ReplayReport, ReplayReproduction
from tondo.app.replay.service.candidate import Candidate
from tondo.app.replay.service.candidate_features import CandidateFeatures
from tondo.app.replay.service.comparing import CandidateRun
from tondo.app.replay.service.log_scan import ReplayPeriod
from tondo.app.replay.service.logged_requests import LoggedRequests
from tondo.app.replay.service.outcomes import ReplayOutcomeReader
from tondo.app.replay.service.parts import LogPart, group_by_plan
from tondo.app.replay.service.reasons import Reason, ReasonCounts
from tondo.app.replay.service.reproduction import reproduce
from tondo.app.replay.service.traffic import Traffic
from tondo.app.times import format_time
from tondo.features.offline.training_set import staging_folder
from tondo.features.system.progress import ProgressCallback

CandidateFactory = Callable[[Path], Candidate | None]
"""Loads or trains the candidate, given a folder that lasts as long as the replay."""


@dataclass(frozen=True, slots=True)
class ReplayOptions:
    """The options of a replay. ``within`` is the maximum delay (µs) of a plain label."""

    period: ReplayPeriod
    settings: ComparisonSettings
    limits: Limits
    within: int | None


def run_replay(
    platform: Platform,
    traffic: Traffic,
    create_candidate: CandidateFactory,
    options: ReplayOptions,
    advance: ProgressCallback,
) -> ReplayReport:
    """Replays all of a deployment's logged requests in a period. Leaves nothing behind."""
    period, family = options.period, traffic.spec.family
    end = platform.clock.now() if period.end is None else period.end
    with _scratch_folder(platform) as folder:
        requests = LoggedRequests(platform, traffic, period)
        requests.read(folder, advance)
        candidate, groups = create_candidate(folder), group_by_plan(requests.parts)
        features, run = list[CandidateFeatures](), None
        if candidate is not None:
            features = [
                CandidateFeatures(candidate, parts, folder / f"candidate-{index}")
                for index, parts in enumerate(groups)
            ]
            outcomes = ReplayOutcomeReader(platform, family, candidate, options.within)
            run = CandidateRun(platform, candidate, features, options.settings, outcomes)
        counts = ReasonCounts()
        counts.update(requests.skipped)
        on_reproduced = _track_parts(advance, "reproduce", requests.parts)
        on_compared = _track_parts(advance, "compare", requests.parts)
        for index, parts in enumerate(groups):
            advance("recompute features", 0, 0)
            reasons, backfills = reproduce(
                platform, parts, folder / f"served-{index}", on_reproduced
            )
            counts.update(reasons)
            if run is not None:
                run.add(features[index], backfills, on_compared)
        comparison, notes = run.result() if run else (None, [])
    if run and (skipped_rows := requests.skipped.rows(*Reason)):
        notes.append(
            f"{skipped_rows:,} predictions by fallbacks or missing versions were not compared."
        )
    reproduction = counts.result(requests.rows)
    return {
        "deployment": traffic.resource.name,
        "family": family,
        "since": format_time(period.start),
        "until": format_time(end),
        "versions": requests.versions(),
        "reproduction": reproduction,
        "candidate": _describe(candidate, features) if candidate else None,
        "comparison": comparison,
        "notes": [*(candidate.notes if candidate else ()), *notes, *traffic.notes()],
        "verdict": _judge(reproduction, candidate, comparison, options.limits),
    }


def _judge(
    reproduction: ReplayReproduction,
    candidate: Candidate | None,
    comparison: ReplayComparison | None,
    limits: Limits,
) -> ReplayVerdict:
    verdict = judge(
        comparison,
        limits,
        rows=reproduction["rows"],
        reproduced=reproduction["reproduced"],
        unexplained=reproduction["unexplained"],
    )
    if candidate is None or not candidate.not_replayed:
        return verdict
    text = "Some of the project's changes were not replayed, so their effect is unknown."
    check: ReplayCheck = {"check": "replayed", "passed": False, "text": text}
    return {"passed": False, "exit_code": 1, "checks": [*verdict["checks"], check]}


@contextmanager
def _scratch_folder(platform: Platform) -> Iterator[Path]:
    """Yields a folder that an erasure removes, so that no copy of a row outlasts it."""
    wait_for_erasures(platform.home)
    with staging_folder(platform.home.training_sets) as folder:
        try:
            yield folder
        except Exception:
            if folder.exists():
                raise
            raise Conflict("an erasure interrupted the replay", "Run the replay again.") from None


def _track_parts(
    advance: ProgressCallback, step: str, parts: Sequence[LogPart]
) -> Callable[[LogPart], None]:
    finished_parts: set[LogPart] = set()

    def on_part(part: LogPart) -> None:
        finished_parts.add(part)
        advance(step, len(finished_parts), len(parts))

    return on_part


def _describe(candidate: Candidate, groups: Sequence[CandidateFeatures]) -> ReplayCandidate:
    features = {tuple(each.values()): each for group in groups for each in group.describe()}
    return {
        "name": candidate.name,
        "version": candidate.version.version if candidate.version else None,
        "trained": candidate.model is not None,
        "features": [*features.values()],
        "not_replayed": [*candidate.not_replayed],
    }
