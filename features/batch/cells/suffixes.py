"""The ranges of events whose aggregates a cell stores."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterator
from dataclasses import dataclass

import numpy as np
import pyarrow as pa

from tondo.features.batch.cells.encoding import Encoded, concatenate_runs, prefix_sums
from tondo.features.batch.order import Ints, Mask, argsort_by_pair, run_starts

_BATCH_ENTRIES = 250_000
"""The approximate number of list or map entries to encode at a time."""


@dataclass(frozen=True, slots=True)
class Suffixes:
    """Row ranges ``[starts[i], ends[i])`` in events that are sorted by entity and time.

    Each runs from the start of a hop to its entity's last event, so ranges that overlap have the
    same end. A range may be empty.
    """

    starts: Ints
    ends: Ints

    @property
    def sizes(self) -> Ints:
        """The number of events in each suffix."""
        return self.ends - self.starts

    def filter(self, mask: Mask) -> Suffixes:
        """Returns the same suffixes as ranges in the events that ``mask`` selects."""
        positions = prefix_sums(mask)
        return Suffixes(positions[self.starts], positions[self.ends])

    def sum(self, numbers: Ints | Mask) -> Ints:
        """Sums one number per event within each suffix."""
        sums = prefix_sums(numbers)
        return sums[self.ends] - sums[self.starts]

    def segment_ids(self, event_count: int) -> Ints:
        """Numbers the events in ascending order, with a new number after each suffix's end."""
        is_end = np.zeros(event_count + 1, dtype=bool)
        is_end[self.ends] = True
        return np.cumsum(is_end[:-1])


class KeyRuns:
    """The entries of each suffix's map. A *run* consists of one entity's events with one map key.

    Attributes:
        order: The events, sorted by run.
        ids: The run of each of those, counting from 0.
        last_rows: The last event of each run.
        sizes: The number of entries in each suffix.
    """

    def __init__(self, suffixes: Suffixes, key_ranks: Ints) -> None:
        size = len(key_ranks)
        self.order, self.ids = argsort_by_pair(suffixes.segment_ids(size), key_ranks)
        self._suffixes, self._positions = suffixes, self.ids * size + self.order
        self._ends = np.cumsum(np.bincount(self.ids))
        self.last_rows = self.order[self._ends - 1]
        # A suffix has an entry for each run whose last event it contains.
        self._by_last_row = np.argsort(self.last_rows)
        self._entries = suffixes.filter(np.bincount(self.last_rows, minlength=size) > 0)
        self.sizes = self._entries.sizes

    def find(self, owners: Ints, indexes: Ints) -> tuple[Ints, Suffixes]:
        """Returns the runs of a batch from ``encode_entries``, and their ranges in ``order``."""
        size = len(self.order)
        runs = self._by_last_row[self._entries.starts[owners] + indexes]
        runs = np.sort(owners * size + runs) - owners * size  # by key within each suffix
        starts = np.searchsorted(self._positions, runs * size + self._suffixes.starts[owners])
        return runs, Suffixes(starts, self._ends[runs])


def encode_entries(sizes: Ints, encode: Callable[[Ints, Ints], Encoded]) -> Encoded:
    """Encodes and concatenates ``sizes[i]`` entries for each suffix ``i``.

    ``encode`` receives each entry's suffix and its index within that suffix. Suffixes overlap and
    can have many more entries than events, so it is called in batches.
    """
    batches = [pa.array([], pa.large_binary())]
    for batch in split_by_size(sizes, _BATCH_ENTRIES):
        counts = sizes[batch]
        owners = np.repeat(np.arange(batch.start, batch.stop), counts)
        indexes = np.arange(len(owners)) - np.repeat(prefix_sums(counts)[:-1], counts)
        batches.append(concatenate_runs(encode(owners, indexes), counts))
    return pa.concat_arrays(batches)


def split_by_size(sizes: Ints, target: int) -> Iterator[slice]:
    """Splits items into slices whose total size exceeds ``target`` by at most their last item."""
    starts = run_starts(prefix_sums(sizes)[:-1] // target).tolist()
    return itertools.starmap(slice, itertools.pairwise([*starts, len(sizes)]))
