"""Compares retraining (see ``retraining``) and Ray Train with plain XGBoost.

Ray Train and XGBoost train once, on the same files with the same threads. The time per round is
measured between the first and the last reported checkpoint. It therefore excludes starting workers
and reading files, which ``overhead_s`` includes.
"""

from __future__ import annotations

import tempfile
import time
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import xgboost

from tondo.app.errors import Unavailable
from tondo.app.installation.cluster import Cluster, connect
from tondo.app.installation.compose import Platform
from tondo.app.terminal.output import print_note
from tondo.examples.bench import retraining
from tondo.examples.bench.report import Json, build_report, resolve_size, run_in_new_process
from tondo.examples.bench.training_loops import compare_network, compare_search, compare_slow_search
from tondo.examples.demo.plain import fit_booster, read_matrices
from tondo.features.system.extras import is_module_missing
from tondo.training.dataset import Split, write_split
from tondo.training.trainers.port import Trainer, TrainingJob

SEED = 2013
ROW_COUNT, SEARCH_ROWS = 200_000, 10_000
_COLUMN_COUNT = 28
_ROUNDS, _REPORT_INTERVAL = 240, 20
_PARAMETERS = {"objective": "binary:logistic", "max_depth": 6, "learning_rate": 0.1}


def run(platform: Platform, size: int | None = None) -> Json:
    """Compares retraining, and Ray Train if the platform is up. ``size`` is the number of rows.

    Raises BadInput below 1,000 rows.
    """
    rows, cluster = resolve_size(size, ROW_COUNT, 1_000, "rows"), platform.cluster()
    values, ratios, baselines = (
        _compare_on_ray(platform, cluster, rows) if cluster else ({}, {}, [])
    )
    if cluster is None:
        if is_module_missing("mlflow"):
            raise Unavailable(
                "the training benchmark requires MLflow or a running platform",
                "Run pip install mlflow, or tondo up.",
            )
        print_note("The platform is down, so only retraining is measured. For the rest: tondo up")
    if not is_module_missing("mlflow"):
        values |= run_in_new_process(
            retraining.compare_retraining, size or retraining.ROW_COUNT, SEED
        )
        ratios["retrain_time_vs_plain"] = values["retrain_s"] / values["plain_retrain_s"]
        ratios["retrain_cpu_vs_plain"] = values["retrain_cpu_s"] / values["plain_retrain_cpu_s"]
        baselines.append(retraining.BASELINE)
    return build_report(
        "training",
        seed=SEED,
        baseline="; ".join(baselines),
        values=values,
        ratios=ratios,
        packages=("ray", "xgboost"),
    )


def _compare_on_ray(
    platform: Platform, cluster: Cluster, rows: int
) -> tuple[dict[str, float], dict[str, float], list[str]]:
    """Returns the values, the ratios and the descriptions of their baselines."""
    from tondo.training.on_ray import RayTrainer

    connect(cluster)
    root = platform.home.training / "bench"
    root.mkdir(parents=True, exist_ok=True)
    baselines = ["single-process XGBoost with the same files, rounds and threads"]
    with tempfile.TemporaryDirectory(dir=root) as temp_dir:
        folder = Path(temp_dir)
        job, runs_dir = create_job(folder, rows), folder / "runs"
        ray_timing, plain_timing = _time_fit(RayTrainer(runs_dir), job), _time_plain_fit(job)
        # One worker with both cores, and two with one each.
        two_core_timing = _time_fit(
            RayTrainer(runs_dir, cpus=2), replace(job, name="both", threads=2)
        )
        two_worker_timing = _time_fit(RayTrainer(runs_dir, workers=2), replace(job, name="two"))
        values = {
            "overhead_s": round(ray_timing.seconds - plain_timing.seconds, 3),
            "ray_s": round(ray_timing.seconds, 3),
            "plain_s": round(plain_timing.seconds, 3),
            "round_ms": round(1_000 * ray_timing.round_seconds, 3),
            "plain_round_ms": round(1_000 * plain_timing.round_seconds, 3),
            "rounds": job.rounds,
            "two_workers_s": round(two_worker_timing.seconds, 3),
        }
        ratios = {
            "round_time_vs_plain_xgboost": ray_timing.round_seconds / plain_timing.round_seconds,
            "two_workers_vs_one": two_worker_timing.round_seconds / two_core_timing.round_seconds,
        }
        if not is_module_missing("torch"):
            speed, plain_speed = compare_network(job)
            values |= {"network_rows_per_s": speed, "plain_network_rows_per_s": plain_speed}
            ratios["network_speed_vs_plain_loop"] = speed / plain_speed
            baselines.append("a plain PyTorch training loop")
            _add_own_network(folder, rows, values, ratios)
        if not is_module_missing("optuna"):
            job = create_job(folder, min(rows, SEARCH_ROWS))
            search_timings = compare_search(job, folder / "search")
            slow_search_timings = compare_slow_search(job, folder / "slow")
            values |= search_timings | slow_search_timings
            for kind, seconds in (("search", search_timings), ("slow_search", slow_search_timings)):
                ratio = seconds[f"{kind}_s"] / seconds[f"plain_{kind}_s"]
                ratios[f"{kind}_time_vs_plain_optuna"] = ratio
            baselines.append("Optuna in a plain loop")
    return values, ratios, baselines


def _add_own_network(folder: Path, rows: int, values: Json, ratios: dict[str, float]) -> None:
    from tondo.examples.bench.networks.loops import compare_memory, compare_speed

    values |= compare_speed(folder, rows // 2) | compare_memory(folder, rows)
    pairs = {
        "module_speed_vs_plain_loop": ("module_rows_per_s", "plain_module_rows_per_s"),
        "module_memory_with_10x_rows": ("module_memory_10x_bytes", "module_memory_bytes"),
    }
    if not is_module_missing("lightning"):
        from tondo.examples.bench.networks.workers import compare_workers

        values |= compare_workers(folder, rows // 2)
        pairs["module_speed_vs_lightning"] = "module_workers_rows_per_s", "lightning_rows_per_s"
    ratios |= {name: values[ours] / values[other] for name, (ours, other) in pairs.items()}


def create_job(folder: Path, rows: int) -> TrainingJob:
    """Creates a binary classification training job with synthetic data."""
    rng = np.random.default_rng(SEED)
    paths = {}
    for name, size in (("train", rows), ("validate", rows // 5)):
        matrix = rng.normal(size=(size, _COLUMN_COUNT)).astype(np.float32)
        score = matrix[:, 0] + matrix[:, 1] * matrix[:, 2] + rng.normal(size=size)
        split = Split(pa.table({}), matrix, (score > 0).astype(np.float64))
        paths[name] = write_split(folder / f"{name}.parquet", split)
    return TrainingJob(
        name="bench",
        train=paths["train"],
        validate=paths["validate"],
        parameters=_PARAMETERS,
        rounds=_ROUNDS,
        early_stopping=0,
        report_every=_REPORT_INTERVAL,
        seed=SEED,
        metric="auc",
    )


@dataclass(frozen=True, slots=True)
class _TrainingTiming:
    """A training run's total time and time per round, in seconds."""

    seconds: float
    round_seconds: float


class _Stopwatch(xgboost.callback.TrainingCallback):  # type: ignore[misc]
    """Records when each boosting round completes."""

    def __init__(self) -> None:
        super().__init__()
        self._started = time.perf_counter()
        self._finished: list[tuple[float, int]] = []

    def note(self, rounds: int) -> None:
        """Records the number of completed rounds, ignoring duplicates."""
        if not self._finished or rounds > self._finished[-1][1]:
            self._finished.append((time.perf_counter(), rounds))

    def after_iteration(self, model: Any, epoch: int, evals_log: Any) -> bool:
        """Records a completed round. Returns False so that training continues."""
        self.note(epoch + 1)
        return False

    def stop(self) -> _TrainingTiming:
        """Returns the total time and the mean time per recorded round."""
        seconds = time.perf_counter() - self._started
        if len(self._finished) < 2:
            raise Unavailable(
                "too few checkpoints were reported to time a round", "Use a larger --size."
            )
        (first_time, first_round), (last_time, last_round) = self._finished[0], self._finished[-1]
        return _TrainingTiming(seconds, (last_time - first_time) / (last_round - first_round))


def _time_fit(trainer: Trainer, job: TrainingJob) -> _TrainingTiming:
    stopwatch = _Stopwatch()
    trainer.fit(job, lambda progress: stopwatch.note(progress.done))
    return stopwatch.stop()


def _time_plain_fit(job: TrainingJob) -> _TrainingTiming:
    stopwatch = _Stopwatch()
    fixed_parameters = {"nthread": job.threads, "seed": job.seed, "eval_metric": job.metric}
    matrices = read_matrices(job.train, job.validate, job.threads)
    fit_booster(matrices, {**job.parameters, **fixed_parameters}, job.rounds, callbacks=[stopwatch])
    return stopwatch.stop()
