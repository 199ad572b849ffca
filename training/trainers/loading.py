"""Loads what a trainer learns from: into memory, or onto its disk if that would take too much.

Rows on the disk are mapped into memory, where the system keeps only what is used. Their file has no
name, so that it is gone with the process, however that ends.
"""

from __future__ import annotations

import os
import tempfile
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import chain
from pathlib import Path

import numpy as np

from tondo.training.dataset import PART_VALUES, Rows, joined
from tondo.training.errors import TrainingError
from tondo.training.package.arrays import Matrix
from tondo.training.package.columns import FORGOTTEN
from tondo.training.trainers.port import TrainingJob

_SHARE = 8
"""A matrix is for the disk if it takes more than this share of the memory, as 1/n.

Libraries make copies of a matrix in memory, and there are two: for training and validation.
"""
_CONTAINER = Path("/sys/fs/cgroup/memory.max")


def loaded(job: TrainingJob, parts: Iterable[Rows]) -> Rows:
    """All rows of some parts, on the disk if they are too many for the memory of the job."""
    most, size = (job.memory or _memory_here()) // _SHARE, 0
    first: list[Rows] = []
    rest = iter(parts)
    for part in rest:
        first.append(part)
        size += part.matrix.nbytes
        if size > most:
            return _on_disk(chain(first, rest))
    return joined(first)


def is_on_disk(matrix: Matrix) -> bool:
    """Whether the matrix is a file on the disk."""
    return isinstance(matrix, np.memmap)


def rows_at_once(matrix: Matrix) -> int:
    """How many rows to work on at a time: all if they are in memory, else as many as fit easily."""
    return max(1, PART_VALUES // matrix.shape[1] if is_on_disk(matrix) else len(matrix))


def by_group(rows: Rows) -> Rows:
    """The rows with those next to each other that are ranked together."""
    if rows.group is None:
        return rows
    order, step = np.argsort(rows.group, kind="stable"), rows_at_once(rows.matrix)
    parts = (rows.take(order[start : start + step]) for start in range(0, len(order), step))
    return _on_disk(parts) if is_on_disk(rows.matrix) else joined(parts)


def forgetful(parts: Iterable[Rows], categories: Sequence[int]) -> Iterator[Rows]:
    """Training rows of which some lack a category that they have; always the same ones.

    Trees send a missing value to one side of each split. If no training row had one, that side says
    nothing: rare, new and missing texts would get the scores of an arbitrary, often extreme,
    category. Networks forget categories as well, but others in each epoch. ``categories`` has the
    number of categories in each column, 0 for numbers.
    """
    places, random = np.flatnonzero(categories), np.random.default_rng(0)
    for rows in parts:
        if places.size:
            matrix = rows.matrix.copy()
            is_hidden = random.random((len(matrix), places.size)) < FORGOTTEN
            matrix[:, places] = np.where(is_hidden, np.nan, matrix[:, places])
            rows = replace(rows, matrix=matrix)
        yield rows


def _on_disk(parts: Iterable[Rows]) -> Rows:
    about = []
    try:
        with tempfile.TemporaryFile() as file:
            for part in parts:
                file.write(np.ascontiguousarray(part.matrix).data)
                about.append(replace(part, matrix=part.matrix[:0].copy()))
            file.flush()
            rows = joined(about)
            shape = len(rows.label), rows.matrix.shape[1]
            return replace(rows, matrix=np.memmap(file, np.float32, "r+", shape=shape))
    except OSError as error:
        raise TrainingError(
            f"the training rows do not fit on the disk at {tempfile.gettempdir()}: {error}",
            "Free some space, or set TMPDIR to a folder on a larger disk.",
        ) from error


def _memory_here() -> int:
    """The memory of this machine, or of its container."""
    total = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    limit = _CONTAINER.read_text().strip() if _CONTAINER.exists() else ""
    return min(total, int(limit)) if limit.isdecimal() else total
