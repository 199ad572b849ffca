"""Passes a training job, with its data files, to other nodes."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace

from tondo.features.system.shared_files import FileShare, SharedFiles
from tondo.training.trainers.port import TrainingJob


@dataclass(frozen=True, slots=True)
class SharedJob:
    """A job whose files any node can read."""

    job: TrainingJob
    train: SharedFiles
    validate: SharedFiles

    @contextmanager
    def local_job(self) -> Iterator[TrainingJob]:
        """Yields the job with the paths of its files on this node."""
        with self.train.local_file() as train, self.validate.local_file() as validate:
            yield replace(self.job, train=train, validate=validate)


def share_job(share: FileShare, job: TrainingJob) -> SharedJob:
    """Makes a job available to other nodes."""
    return SharedJob(job, share.add_file(job.train), share.add_file(job.validate))
