"""Search plans and their validation."""

from __future__ import annotations

import math
from dataclasses import dataclass

from tondo.features.errors import BadInput
from tondo.training.canvas import CanvasModel
from tondo.training.definition.metrics import AnyMetric
from tondo.training.trainers.port import TrainingJob
from tondo.training.tuning.space import JOB_SETTINGS, Space

GENERATIONS = 5
_IMMUTABLE_PARAMETERS = ("booster", "max_bin", "objective", "tree_method", *JOB_SETTINGS)


@dataclass(frozen=True, slots=True)
class SearchPlan:
    """A search's parameter space, metric, method and budget.

    ``halving`` prunes weak trials with successive halving (ASHA). ``seconds`` limits the
    wall-clock time, and ``trial_seconds`` limits the combined run time of all trials.
    """

    space: Space
    metric: AnyMetric
    trials: int = 50
    method: str = "tpe"
    halving: bool = False
    seconds: float = math.inf
    trial_seconds: float = math.inf


def _interval(training: CanvasModel | TrainingJob) -> int:
    return training.report_interval if isinstance(training, CanvasModel) else training.report_every


def generation_ends(training: CanvasModel | TrainingJob) -> list[int]:
    """Returns the last round of each generation in population based training."""
    block_count = training.rounds // _interval(training)
    count = min(GENERATIONS, block_count)
    end_rounds = [
        _interval(training) * (block_count * (index + 1) // count) for index in range(count - 1)
    ]
    return [*end_rounds, training.rounds]


def check_plan(plan: SearchPlan, training: CanvasModel | TrainingJob) -> None:
    """Raises BadInput for an invalid plan, or ModuleNotFoundError for TPE without Optuna."""
    hint = f"Trials are compared every {_interval(training)} rounds. Lower report_every."
    generations = len(generation_ends(training))
    has_own_rounds = isinstance(training, CanvasModel) and training.train is not None
    if plan.halving and not has_own_rounds and training.rounds <= _interval(training):
        raise BadInput(f"too few rounds ({training.rounds}) to stop trials early", hint)
    if plan.method == "tpe":
        import optuna  # noqa: F401
    if plan.method != "pbt":
        return
    if plan.halving:
        raise BadInput(
            "population based training cannot be combined with successive halving",
            "Remove --asha, or choose another --search.",
        )
    if fixed_names := sorted(plan.space.keys() & {*_IMMUTABLE_PARAMETERS}):
        raise BadInput(
            f"population based training cannot tune {fixed_names[0]}: "
            "it cannot change during training",
            "Tune this parameter with --search tpe or --search random.",
        )
    if generations < 2:
        raise BadInput(f"too few rounds ({training.rounds}) for population based training", hint)
    if plan.trials < 2 * generations:
        raise BadInput(
            "population based training requires at least 2 trials per generation",
            f"Use at least {2 * generations} trials; 50 is typical.",
        )
