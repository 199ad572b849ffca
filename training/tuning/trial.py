"""Search trials, their ranking, and noise estimates."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
import orjson

from tondo.features.system.files import atomic_write
from tondo.training.definition.metrics import AnyMetric, is_higher_better
from tondo.training.results import TuningSummary
from tondo.training.rows.frame_files import Mask

DONE, STOPPED, FAILED = "done", "stopped", "failed"
TRIALS_FILE = "trials.json"
FOLD_COUNT = 5
"""The number of jackknife folds. The best trials are rerun once without each fold."""


@dataclass(frozen=True, slots=True)
class Trial:
    """A hyperparameter configuration and its result. ``value`` is the validation metric.

    Attributes:
        rounds: The number of rounds in the best model.
        seen: The points of its ``Curve``, at which it is compared with other trials.
        reason: Why the trial was stopped or failed, or could not have been stopped.
        fold: The fold that was omitted to estimate noise, or 0 if all rows were used.
    """

    number: int
    parameters: Mapping[str, Any]
    state: str = STOPPED
    value: float | None = None
    rounds: int = 0
    seen: tuple[tuple[int, float], ...] = ()
    seconds: float = 0.0
    reason: str = ""
    fold: int = 0


Trials = Mapping[tuple[int, int], Trial]
"""Trials by number and fold."""


def rows_outside_fold(count: int, fold: int) -> Mask:
    """Marks the rows that remain if a fold is omitted."""
    return np.asarray(np.arange(count) % FOLD_COUNT != fold - 1)


def rank_trials(trials: Trials, metric: AnyMetric) -> list[Trial]:
    """Returns the completed full-data trials, best first. Ties go to the earlier trial."""
    sign = -1 if is_higher_better(metric) else 1
    scored_trials = [
        t for t in trials.values() if not t.fold and t.state == DONE and t.value is not None
    ]
    return sorted(scored_trials, key=lambda trial: (sign * (trial.value or 0.0), trial.number))


def summarize_trials(trials: Trials, metric: AnyMetric) -> TuningSummary:
    """Summarizes all trials, best first, followed by stopped and failed trials.

    ``noise`` is the metric's standard error. ``alike`` lists the trials that are statistically tied
    with the best trial (within two standard errors of the difference).
    """
    ranking = rank_trials(trials, metric)
    unranked_trials = [
        trial for trial in trials.values() if not trial.fold and trial not in ranking
    ]
    return {
        "metric": str(metric),
        "best": ranking[0].number,
        "alike": [trial.number for trial in ranking[1:] if _is_tied(trials, ranking[0], trial)],
        "seconds": round(sum(trial.seconds for trial in trials.values()), 3),
        "trials": [
            {
                "trial": trial.number,
                "state": trial.state,
                "value": trial.value,
                "noise": standard_error(fold_values(trials, trial.number)),
                "rounds": trial.rounds,
                "seconds": trial.seconds,
                "parameters": dict(trial.parameters),
                "reason": trial.reason,
            }
            for trial in (*ranking, *unranked_trials)
        ],
    }


def _is_tied(trials: Trials, best: Trial, other: Trial) -> bool:
    pairs = zip(fold_values(trials, best.number), fold_values(trials, other.number), strict=False)
    error = standard_error([best_value - other_value for best_value, other_value in pairs])
    return error is not None and abs((best.value or 0) - (other.value or 0)) <= 2 * error


def standard_error(values: Sequence[float]) -> float | None:
    """Returns the jackknife standard error from one value per fold, or None if any is missing."""
    if len(values) < FOLD_COUNT:
        return None
    return math.sqrt((FOLD_COUNT - 1) * float(np.var(values)))


def fold_values(trials: Trials, number: int) -> list[float]:
    """Returns a trial's value for each omitted fold, skipping folds without a result."""
    folds = (trials.get((number, fold)) for fold in range(1, FOLD_COUNT + 1))
    return [t.value for t in folds if t is not None and t.value is not None]


def read_trials(folder: Path) -> TuningSummary:
    """Reads a run's trial summary from its folder."""
    trials: TuningSummary = orjson.loads((folder / TRIALS_FILE).read_bytes())
    return trials


def add_to_report(report_path: Path) -> None:
    """Adds the hyperparameter search summary to a run's report file."""
    data = orjson.loads(report_path.read_bytes()) | {"search": read_trials(report_path.parent)}
    with atomic_write(report_path) as temp_path:
        temp_path.write_bytes(orjson.dumps(data, option=orjson.OPT_INDENT_2))
