"""Optuna's tree-structured Parzen estimator (TPE), which can resume after a crash."""

from __future__ import annotations

import warnings
from collections.abc import Iterable

import optuna
from ray.tune.search.optuna import OptunaSearch

from tondo.training.tuning.space import Choice, Option, Space
from tondo.training.tuning.trial import FAILED, STOPPED, Trial


class TpeSearch(OptunaSearch):  # type: ignore[misc]
    """Ray's Optuna searcher, warm-started with finished trials. ``mode`` is max or min."""

    def __init__(self, space: Space, mode: str, finished_trials: Iterable[Trial]) -> None:
        optuna.logging.set_verbosity(optuna.logging.WARNING)
        warnings.filterwarnings("ignore", "Choices for a categorical distribution", UserWarning)
        distributions = {name: _to_distribution(option) for name, option in space.items()}
        self._tpe = optuna.samplers.TPESampler()
        super().__init__(distributions, metric="value", mode=mode, sampler=self._tpe)
        for trial in finished_trials:
            if trial.state != FAILED:
                parameters, is_pruned = dict(trial.parameters), trial.state == STOPPED
                self.add_evaluated_point(parameters, trial.value, pruned=is_pruned)

    def reseed(self, seed: int) -> None:
        """Makes the next suggestion depend only on the seed and the finished trials."""
        optuna.samplers.TPESampler.__init__(self._tpe, seed=seed)


def _to_distribution(option: Option) -> optuna.distributions.BaseDistribution:
    if isinstance(option, Choice):
        return optuna.distributions.CategoricalDistribution(option.values)
    if option.is_integer:
        return optuna.distributions.IntDistribution(int(option.low), int(option.high), option.log)
    return optuna.distributions.FloatDistribution(option.low, option.high, option.log)
