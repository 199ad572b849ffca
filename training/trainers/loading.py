"""Loads training data into memory, or spills it to disk if it is too large.

Spilled rows are memory-mapped from an unnamed file, which disappears however the process exits.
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
"""A matrix spills to disk if it needs more than 1/n of the memory.

Libraries copy matrices in memory, and there is one each for training and validation.
"""
_CONTAINER = Path("/sys/fs/cgroup/memory.max")


def loaded(job: TrainingJob, parts: Iterable[Rows]) -> Rows:
    """Concatenates parts, spilling to disk if they exceed the job's memory budget."""
    max_bytes, size = (job.memory or _memory_here()) // _SHARE, 0
    buffered: list[Rows] = []
    rest = iter(parts)
    for part in rest:
        buffered.append(part)
        size += part.matrix.nbytes
        if size > max_bytes:
            return _on_disk(chain(buffered, rest))
    return joined(buffered)


def is_on_disk(matrix: Matrix) -> bool:
    """Whether the matrix is memory-mapped from a file."""
    return isinstance(matrix, np.memmap)


def rows_at_once(matrix: Matrix) -> int:
    """Returns the number of rows to process at a time: all of them, unless they are on disk."""
    return max(1, PART_VALUES // matrix.shape[1] if is_on_disk(matrix) else len(matrix))


def by_group(rows: Rows) -> Rows:
    """Sorts rows so that each ranking group is contiguous."""
    if rows.group is None:
        return rows
    order, step = np.argsort(rows.group, kind="stable"), rows_at_once(rows.matrix)
    parts = (rows.take(order[start : start + step]) for start in range(0, len(order), step))
    return _on_disk(parts) if is_on_disk(rows.matrix) else joined(parts)


def forgetful(parts: Iterable[Rows], categories: Sequence[int]) -> Iterator[Rows]:
    """Yields the parts with a reproducible random sample of category values set to missing.

    Trees send missing values to one side of each split. Without missing values in training, that
    side is arbitrary, so rare, new and missing strings would score like an unrelated, often
    extreme, category. Networks also mask categories, but resample every epoch. ``categories`` holds
    each column's category count (0 if numeric).
    """
    columns, random = np.flatnonzero(categories), np.random.default_rng(0)
    for rows in parts:
        if columns.size:
            matrix = rows.matrix.copy()
            is_hidden = random.random((len(matrix), columns.size)) < FORGOTTEN
            matrix[:, columns] = np.where(is_hidden, np.nan, matrix[:, columns])
            rows = replace(rows, matrix=matrix)
        yield rows


def _on_disk(parts: Iterable[Rows]) -> Rows:
    metadata = []
    try:
        with tempfile.TemporaryFile() as file:
            for part in parts:
                file.write(np.ascontiguousarray(part.matrix).data)
                metadata.append(replace(part, matrix=part.matrix[:0].copy()))
            file.flush()
            rows = joined(metadata)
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
