"""Samples what a platform's processes hold, to tell whether it keeps growing."""

from __future__ import annotations

import os
import threading
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from itertools import product
from pathlib import Path

import psutil

from tests.support.app.installation import Installation

Sample = Counter[tuple[str, str]]
"""Amounts by measure and owner."""
_INTERVAL_S = 10


@contextmanager
def sampling(platform: Installation, folders: Sequence[Path]) -> Iterator[list[Sample]]:
    samples, stop = [], threading.Event()

    def repeat() -> None:
        while not stop.wait(_INTERVAL_S):
            samples.append(_sample(platform, folders))

    with ThreadPoolExecutor(1) as thread:
        future = thread.submit(repeat)
        try:
            yield samples
        finally:
            stop.set()
            future.result()


def _sample(platform: Installation, folders: Sequence[Path]) -> Sample:
    sample = Sample()
    for process in _with_descendants(platform.processes()):
        with suppress(psutil.Error), process.oneshot():
            memory = process.memory_info()
            amounts = {
                "MiB": (memory.rss - memory.shared) >> 20,
                "descriptors": process.num_fds(),
                "threads": process.num_threads(),
                "processes": 1,
            }
            owner = f"{_title(process)} {process.pid}"
            sample.update({(measure, owner): amount for measure, amount in amounts.items()})
    for folder in folders:
        sample["files", folder.name] = sum(1 + len(files) for _, _, files in os.walk(folder))
    return sample


def _with_descendants(processes: Sequence[psutil.Process]) -> set[psutil.Process]:
    """Adds Ray's agents and a restarted HAProxy, whose environment lacks the cluster's mark."""
    found = set(processes)
    for process in processes:
        with suppress(psutil.Error):
            found.update(process.children(recursive=True))
    return found


def _title(process: psutil.Process) -> str:
    """Leaves out the method that an actor is running."""
    words = " ".join(process.cmdline()).split()
    names = (Path(word).name for word in words if not word.startswith("-"))
    return next((name for name in names if "python" not in name), "python").partition(".")[0]


def baselines(samples: Sequence[Sample], periods: int) -> dict[tuple[str, str], list[int]]:
    """Returns each period's lower decile, which neither jobs nor a brief outage change.

    The owner ``all`` has the totals, without the jobs that ended within a period: on a slow
    machine, some always run.
    """
    size = len(samples) // periods
    lifetimes = Counter(key for sample in samples for key in sample if key[0] != "files")
    lasting = [key for key, count in lifetimes.items() if count >= size or key in samples[-1]]
    samples = [sample.copy() for sample in samples]
    for sample, (measure, owner) in product(samples, lasting):
        sample[measure, "all"] += sample[measure, owner]
    parts = [samples[len(samples) - n * size :][:size] for n in range(periods, 0, -1)]
    return {
        key: [sorted(sample[key] for sample in part)[size // 10] for part in parts]
        for key in sorted({key for sample in samples for key in sample})
    }
