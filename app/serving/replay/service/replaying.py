"""Runs a replay: reads the log, reproduces it, and compares it with a candidate."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from tondo.app.installation.compose import Platform
from tondo.app.installation.erasable_folders import erasable_folder
from tondo.app.serving.replay.policy import Limits, check_possible_leak, check_unjudged, judge
from tondo.app.serving.replay.results import (
    ReplayCandidate,
    ReplayCheck,
    ReplayReport,
)
from tondo.app.serving.replay.service.candidate import Candidate
from tondo.app.serving.replay.service.candidate_features import CandidateFeatures
from tondo.app.serving.replay.service.comparing import CandidateRun
from tondo.app.serving.replay.service.log_scan import ReplayPeriod
from tondo.app.serving.replay.service.logged_requests import LoggedRequests
from tondo.app.serving.replay.service.outcomes import ReplayOutcomeReader
from tondo.app.serving.replay.service.parts import LogPart, group_by_plan
from tondo.app.serving.replay.service.reasons import Reason, ReasonCounts
from tondo.app.serving.replay.service.reproduction import reproduce
from tondo.app.serving.replay.service.traffic import Traffic
from tondo.app.terminal.text import format_count
from tondo.app.times import format_time
from tondo.features.system.progress import ProgressCallback
from tondo.training.comparison.batch import ComparisonSettings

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
    with erasable_folder(platform.home) as folder:
        requests = LoggedRequests(platform, traffic, period)
        requests.read(folder, advance)
        candidate, groups = create_candidate(folder), group_by_plan(requests.parts)
        features, run, outcomes = list[CandidateFeatures](), None, None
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
            reasons, changes = reproduce(platform, parts, folder / f"served-{index}", on_reproduced)
            counts.update(reasons)
            if run is not None:
                run.add(features[index], changes, on_compared)
        comparison, notes = run.result() if run else (None, [])
    if run and (skipped_rows := requests.skipped.rows(*Reason)):
        notes.append(
            f"{skipped_rows:,} predictions by fallbacks or missing versions were not compared."
        )
    if any(part.package.manifest.candidates for part in requests.parts):
        notes.append(
            "The log has only the recommended items, so only their scores and order were replayed. "
            "To compare which items are found, use tondo train or an experiment."
        )
    reproduction = counts.result(requests.rows)
    checks = [*_candidate_failures(candidate, features)] if candidate else []
    checks += run.failures(requests.rows) if run else ()
    if comparison and outcomes:
        checks += check_unjudged(comparison, options.limits, outcomes.has_other_label)
    if comparison and candidate and candidate.package and candidate.trained_until is None:
        checks += check_possible_leak(comparison)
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
        "verdict": judge(
            comparison,
            options.limits,
            rows=reproduction["rows"],
            reproduced=reproduction["reproduced"],
            unexplained=reproduction["unexplained"],
            other_checks=checks,
        ),
    }


def _candidate_failures(
    candidate: Candidate, groups: Sequence[CandidateFeatures]
) -> Iterator[ReplayCheck]:
    if candidate.not_replayed:
        text = "Some of the project's changes were not replayed, so their effect is unknown."
        yield {"check": "replayed", "passed": False, "text": text}
    if errors := sum((group.count_new_errors() for group in groups), Counter[str]()):
        counts = ", ".join(f"{name} in {format_count(n, 'row')}" for name, n in errors.items())
        text = (
            f"The candidate fails to compute {counts}, whose predictions would be degraded. "
            "tondo features join shows the errors."
        )
        yield {"check": "errors", "passed": False, "text": text}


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
