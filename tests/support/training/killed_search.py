"""A search that is killed so often.

Run ``python -m tests.support.training.killed_search FOLDER KILLS``.

Every process forks from this one, so that nothing is imported twice. Prints the number of kills.
"""

from __future__ import annotations

import os
import random
import signal
import sys
import time
from pathlib import Path

import optuna  # noqa: F401  so that the processes do not import it one after the other

from tests.support.training.learnable_flights import flights_model, flights_plan, write_flights
from tondo.features.system.clock import SystemClock
from tondo.training.dataset import TrainingFrame, make_dataset, write_split
from tondo.training.progress import ignore_progress
from tondo.training.trainers.port import TrainingJob
from tondo.training.trainers.xgboost import LocalTrainer
from tondo.training.tuning.on_ray import Ports, search
from tondo.training.tuning.search import SearchPlan
from tondo.training.tuning.space import read_space

TRIALS = 15


def made_job(folder: Path) -> TrainingJob:
    """A job that takes some milliseconds."""
    frame = TrainingFrame(flights_plan(), (write_flights(folder / "frame", 2_000),), {})
    dataset = make_dataset(flights_model(2_000), frame)
    return TrainingJob(
        name="made",
        train=write_split(folder / "train.parquet", dataset.train),
        validate=write_split(folder / "validate.parquet", dataset.validate),
        parameters={"objective": "binary:logistic"},
        rounds=30,
        early_stopping=0,
        report_every=5,
        seed=3,
        metric="auc",
    )


def run(job: TrainingJob, folder: Path) -> None:
    """Searches until the end."""
    ranges = {"max_depth": "1..6", "eta": "0.01..0.5:log", "grow_policy": "depthwise,lossguide"}
    space, _ = read_space(ranges)
    ports = Ports(LocalTrainer(), SystemClock(), ignore_progress)
    search(SearchPlan(space, job.metric, TRIALS, halving=True), job, folder, ports)


def main(folder: Path, wanted_kills: int) -> None:
    """Kills a search at random moments, then lets it end; runs another one undisturbed."""
    job, journal, chance = made_job(folder), folder / "killed" / "trials.jsonl", random.Random(7)
    kills = 0
    for _ in range(wanted_kills):
        wanted = _size(journal) + chance.randrange(1, 6_000 // wanted_kills)
        if not (child := os.fork()):
            try:
                run(job, folder / "killed")
            finally:
                os._exit(0)
        while _size(journal) < wanted:
            time.sleep(0.001)
        time.sleep(chance.uniform(0, 0.03))
        os.kill(child, signal.SIGKILL)
        kills += os.waitpid(child, 0)[1] == signal.SIGKILL
    for name in ("killed", "undisturbed"):
        run(job, folder / name)
    print(kills)


def _size(path: Path) -> int:
    return path.stat().st_size if path.exists() else 0


if __name__ == "__main__":
    main(Path(sys.argv[1]), int(sys.argv[2]))
