"""Trains on a cluster, until someone kills it.

Run ``python -m tests.support.training.killed_training ADDRESS FOLDER``.

Leaves the model in the folder.
"""

from __future__ import annotations

import os
import pickle
import signal
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import orjson
import psutil

from tondo.training.on_ray import RayTrainer
from tondo.training.progress import ignore_progress
from tondo.training.trainers.port import TrainingJob


@dataclass(frozen=True, slots=True)
class KilledTraining:
    """A job that trains in a process of its own, with a worker and a controller on the cluster."""

    job: TrainingJob
    folder: Path
    address: str

    def start(self) -> subprocess.Popen[bytes]:
        """Starts the training, or goes on with it."""
        (self.folder / "job").write_bytes(pickle.dumps(self.job))
        command = [
            sys.executable,
            "-m",
            "tests.support.training.killed_training",
            self.address,
            str(self.folder),
        ]
        return subprocess.Popen(command, stdout=subprocess.DEVNULL)

    def rounds(self) -> int:
        """How many rounds are done."""
        path = self.folder / self.job.name / "progress.json"
        return int(orjson.loads(path.read_bytes())[0]) if path.exists() else 0

    def goes_on(self, attempt: int, rounds: int) -> bool:
        """Whether it is in that attempt, counted from 1, and has done so many rounds."""
        return self.rounds() >= rounds and len(attempts_of(self.folder / self.job.name)) >= attempt

    def kill(self, victim: str) -> None:
        """Kills the worker, or the controller, which is a child of the same process."""
        worker = attempts_of(self.folder / self.job.name)[-1][0]
        if victim == "worker":
            os.kill(worker, signal.SIGKILL)
            return
        siblings = psutil.Process(worker).parent().children()
        named = [one for one in siblings if "TrainController" in " ".join(one.cmdline())]
        max(named, key=psutil.Process.create_time).kill()  # an earlier one may still be ending


def attempts_of(folder: Path) -> list[list[int]]:
    """The worker's process and the rounds that it began with, for each attempt of a run."""
    attempts: list[list[int]] = orjson.loads((folder / "attempts.json").read_bytes())
    return attempts


def main(address: str, folder: Path) -> None:
    """Trains the job in the folder, from its last checkpoint."""
    import ray

    ray.init(address=address, log_to_driver=False)
    job = pickle.loads((folder / "job").read_bytes())
    (folder / "model").write_bytes(RayTrainer(folder).fit(job, ignore_progress).model)


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]))
