"""Compares how the answers of both versions in a stage of a rollout turned out."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import numpy as np
import orjson

from tondo.app.catalog.deployment_status import progress_of
from tondo.app.catalog.specs import DeploymentSpec, RolloutSpec
from tondo.app.data.service.served_log import request_ids
from tondo.app.deployments.policy.rollout import errors_are_larger
from tondo.app.deployments.results import RolloutOutcomes
from tondo.app.errors import BadInput, Conflict, NotFound
from tondo.app.installation.compose import Platform
from tondo.app.installation.home import Home
from tondo.app.installation.jobs.files import write_whole
from tondo.app.monitoring.service.live_quality import Period, known_outcomes, logs_of
from tondo.app.runs.service.model_files import model_file, own_model
from tondo.features.definitions.library import resolve
from tondo.features.durations import DAY
from tondo.training.package.arrays import Floats

_WITHIN = 7 * DAY
"""How long after an answer its outcome counts, as by default in ``tondo monitor quality``."""
_COMPARED = ("probability", "value")
"""The kinds of answers whose errors are numbers that can be compared row by row."""


@dataclass(frozen=True, slots=True)
class Judged:
    """The ids of a version's answers with a known outcome, and how wrong each was."""

    ids: Any
    errors: Floats


def compare_outcomes(platform: Platform, name: str) -> RolloutOutcomes:
    """How many answers of the ``new`` and the ``current`` version have a known outcome.

    ``worse`` says why the new one should be taken back; it is empty if that is not certain.
    ``lacks`` says why nothing could be compared. Raises Conflict if there is no stage.
    """
    with platform.catalog() as catalog:
        stored = catalog.get("Deployment", name)
    spec, progress = DeploymentSpec.model_validate(stored.resource.spec), progress_of(stored.status)
    if progress.beside is None or progress.pushed is None or not progress.began:
        raise Conflict(f"{name} has no rollout in a stage", f"Run: tondo rollout status {name}")
    judged, lacks = dict[int, Judged](), ""
    try:
        judged = _judged(platform, spec.family, progress.began)
    except (BadInput, NotFound) as error:
        lacks = error.what
    nothing = Judged(np.empty(0, str), np.empty(0))
    new, current = (
        judged.get(each.version, nothing) for each in (progress.beside, progress.pushed)
    )
    allowed = (spec.rollout or RolloutSpec()).abort_if.outcomes
    found: RolloutOutcomes = {
        "began": progress.began,
        "new": len(new.ids),
        "current": len(current.ids),
        "worse": _worse(new, current, allowed),
        "lacks": lacks,
    }
    path = platform.home.checks / f"{name}.rollout"
    path.parent.mkdir(parents=True, exist_ok=True)
    write_whole(path, found)
    return found


def latest_comparison(home: Home, name: str, began: int) -> RolloutOutcomes | None:
    """What was found last in the stage that began then."""
    path = home.checks / f"{name}.rollout"
    if not path.exists():
        return None
    found: RolloutOutcomes = orjson.loads(path.read_bytes())
    return found if found["began"] == began else None


def _judged(platform: Platform, family: str, since: int) -> dict[int, Judged]:
    """The answers of each version since a time (UTC µs) whose outcome is known."""
    model = own_model(platform, model_file(platform, family))
    plan = resolve(platform.library(), model.service)
    found: dict[int, list[Judged]] = {}
    for log in logs_of(platform.lake(), model, plan, Period(since)):
        ids, versions = request_ids(log).to_numpy(), log.column("version").to_numpy()
        for answer, places, rows in known_outcomes(platform, model, plan, log, _WITHIN):
            if answer.kind in _COMPARED:
                errors = (rows.score - rows.label) ** 2
                found.setdefault(int(versions[places[0]]), []).append(Judged(ids[places], errors))
    return {
        version: Judged(
            np.concatenate([part.ids for part in parts]),
            np.concatenate([part.errors for part in parts]),
        )
        for version, parts in found.items()
    }


def _worse(new: Judged, current: Judged, allowed: float) -> str:
    """Whether the errors of the new version are certainly too large, and how large; or empty.

    A shadow scores the same requests as the current version, which shows small differences.
    """
    _, ours, theirs = np.intersect1d(new.ids, current.ids, return_indices=True)
    a, b = new.errors, current.errors
    if is_paired := 2 * len(ours) >= len(a) > 0:
        a, b = a[ours], b[theirs]
    if not errors_are_larger(a, b, allowed, is_paired=is_paired):
        return ""
    return (
        f"its mean squared error was {a.mean():.4g} in {len(a):,} answers, that of the current "
        f"version {b.mean():.4g} (outcomes: {allowed:g})"
    )
