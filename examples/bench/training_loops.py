"""Compares neural network training and tuning with plain PyTorch and Optuna loops."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from dataclasses import replace
from itertools import pairwise
from pathlib import Path
from typing import Any

import numpy as np
from ray.tune import PlacementGroupFactory

from tondo.examples.bench.report import Json
from tondo.examples.demo.plain import fit_booster, read_matrices
from tondo.features.system.clock import SystemClock
from tondo.training.dataset import read_split
from tondo.training.progress import ProgressReporter, ignore_progress
from tondo.training.trainers.port import FittedModel, TrainingJob
from tondo.training.trainers.xgboost import LocalTrainer
from tondo.training.tuning.on_ray import Ports, Workers, search
from tondo.training.tuning.search import SearchPlan
from tondo.training.tuning.space import read_space

_EPOCHS, _REPEATS = 5, 3
_TRIALS, _ROUNDS = 50, 40
_SLOW_TRIALS, _SLOW_TRIAL_S = 20, 10.0
_SEARCH_SPACE = {"max_depth": "2..8", "learning_rate": "0.01..0.3:log", "subsample": "0.5..1.0"}


def compare_network(job: TrainingJob) -> tuple[int, int]:
    """Returns the rows per second of Tondo's trainer and of a plain PyTorch loop.

    Both score the validation set after each epoch. Runs alternate, and the fastest run of each is
    reported.
    """
    from tondo.training.trainers.torch import TorchTrainer

    job = replace(job, parameters={}, rounds=_EPOCHS, early_stopping=0, report_every=_EPOCHS)
    rows = _EPOCHS * len(read_split(job.train)[1])
    _train_plain_network(replace(job, rounds=1))  # warm up: PyTorch loads many modules lazily
    tondo_rate = plain_rate = 0.0
    for _ in range(_REPEATS):
        start_time = time.perf_counter()
        TorchTrainer().fit(job, ignore_progress)
        fit_end = time.perf_counter()
        _train_plain_network(job)
        tondo_rate = max(tondo_rate, rows / (fit_end - start_time))
        plain_rate = max(plain_rate, rows / (time.perf_counter() - fit_end))
    return round(tondo_rate), round(plain_rate)


def _train_plain_network(job: TrainingJob) -> None:
    import torch
    from torch import nn

    from tondo.training.trainers.settings import resolve_network_settings

    settings = resolve_network_settings(job.name, "torch", {})
    torch.set_num_threads(job.threads)
    torch.manual_seed(job.seed)
    (matrix, label), (validation, _) = read_split(job.train), read_split(job.validate)
    rows, labels = torch.from_numpy(matrix), torch.from_numpy(label.astype(np.float32))
    widths = (matrix.shape[1], *settings["hidden"])
    layers = [
        layer for n_in, n_out in pairwise(widths) for layer in (nn.Linear(n_in, n_out), nn.ReLU())
    ]
    network = nn.Sequential(*layers, nn.Linear(widths[-1], 1), nn.Flatten(0))
    optimizer = torch.optim.AdamW(network.parameters(), lr=settings["learning_rate"])
    loss_fn = nn.BCEWithLogitsLoss()
    for _ in range(job.rounds):
        for batch in torch.randperm(len(rows)).split(settings["batch_size"]):
            optimizer.zero_grad()
            loss_fn(network(rows[batch]), labels[batch]).backward()
            optimizer.step()
        with torch.inference_mode():
            network(torch.from_numpy(validation))


def compare_search(job: TrainingJob, folder: Path) -> Json:
    """Times a hyperparameter search against a plain Optuna loop.

    The loop trains with the parameters that Tondo chose, because a trial's time depends on them
    far more than on the tool. Tondo's time includes journaling and the repeated trials that
    estimate noise.
    """
    import optuna  # noqa: F401 - keeps the import time out of both measurements

    job = replace(job, rounds=_ROUNDS)
    ports = Ports(LocalTrainer(), SystemClock(), ignore_progress)
    plan = SearchPlan(read_space(_SEARCH_SPACE)[0], job.metric, _TRIALS)
    start_time = time.perf_counter()
    trials = search(plan, job, folder, ports)
    search_end = time.perf_counter()
    _run_plain_search(job, [t.parameters for t in trials.values() if not t.fold])
    plain_s = time.perf_counter() - search_end
    return {
        "search_s": round(search_end - start_time, 3),
        "plain_search_s": round(plain_s, 3),
        "trials": _TRIALS,
    }


class _SlowTrainer(LocalTrainer):
    """A trainer that sleeps for ten seconds before each training run."""

    def fit(self, job: TrainingJob, report: ProgressReporter) -> FittedModel:
        time.sleep(_SLOW_TRIAL_S)
        return super().fit(job, report)


def compare_slow_search(job: TrainingJob, folder: Path) -> Json:
    """Times a search on the cluster against a sequential loop.

    The trials sleep for ten seconds, so that the loop's time is known without running it.
    """
    job = replace(job, rounds=_ROUNDS)
    workers = Workers(PlacementGroupFactory([{"CPU": 1}]))
    ports = Ports(_SlowTrainer(), SystemClock(), ignore_progress, lambda seconds: workers)
    start_time = time.perf_counter()
    search(SearchPlan(read_space(_SEARCH_SPACE)[0], job.metric, _SLOW_TRIALS), job, folder, ports)
    return {
        "slow_search_s": round(time.perf_counter() - start_time, 3),
        "plain_slow_search_s": _SLOW_TRIALS * _SLOW_TRIAL_S,
    }


def _run_plain_search(job: TrainingJob, chosen: Sequence[Mapping[str, Any]]) -> None:
    import optuna

    optuna.logging.set_verbosity(optuna.logging.WARNING)
    matrices = read_matrices(job.train, job.validate, job.threads)
    fixed_parameters = {**job.parameters, "nthread": job.threads, "eval_metric": job.metric}

    def objective(trial: Any) -> float:
        # The suggestions are not used, but making them is part of Optuna's time.
        trial.suggest_int("max_depth", 2, 8)
        trial.suggest_float("learning_rate", 0.01, 0.3, log=True)
        trial.suggest_float("subsample", 0.5, 1.0)
        parameters = {**fixed_parameters, **chosen[trial.number]}
        # XGBoost keeps the best score only with early stopping, which this patience never triggers.
        booster = fit_booster(matrices, parameters, job.rounds, job.rounds)
        return float(booster.best_score)

    sampler = optuna.samplers.TPESampler(seed=job.seed)
    optuna.create_study(direction="maximize", sampler=sampler).optimize(objective, _TRIALS)
