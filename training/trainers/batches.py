"""Shuffles training rows into batches, and streams each worker's share of them."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import batched, repeat
from typing import NamedTuple

import torch

from tondo.training.package.runtimes.network import Network
from tondo.training.trainers.parallel import rank_and_size

WINDOW_VALUES = 1 << 20
"""The number of input values that are read and prepared at a time."""
BUFFER_VALUES = 1 << 24
"""Up to this many input values are shuffled together, and kept in memory between epochs."""
_BLOCKS_PER_BUFFER = 4_096


class Batch(NamedTuple):
    """A worker's rows of one batch.

    ``share`` is their fraction of the batch's rows or ranking groups. It is 0 if the worker has
    none, and then computes a stand-in, because all workers must take part in every step.
    """

    inputs: torch.Tensor
    label: torch.Tensor
    weight: torch.Tensor | None
    group: torch.Tensor | None
    share: float


@dataclass(slots=True, eq=False)
class BatchStream:
    """The training rows, of which ``inputs`` may be mapped from a file of any size.

    ``group`` holds zero-based ranking groups. With ``is_whole``, each worker gets all rows of a
    batch. The order depends only on the seed and the data, not on the workers or their memory.
    """

    network: Network
    inputs: torch.Tensor
    label: torch.Tensor
    weight: torch.Tensor | None
    group: torch.Tensor | None
    size: int
    device: str
    is_whole: bool = False
    _precomputed: torch.Tensor | None = None

    def epoch(self, seed: int) -> Iterator[Batch]:
        """Seeds PyTorch, and yields this worker's share of every batch."""
        batches = self._shuffle(torch.manual_seed(seed))
        if rank := rank_and_size()[0]:  # the order is the same for all, but dropout must not be
            torch.manual_seed(int(torch.randint(2**62, (rank,))[-1]))
        per_window = max(1, WINDOW_VALUES // (self.size * self.inputs[0].numel()))
        for window in batched(batches, per_window, strict=False):
            shards, shares = zip(*map(self._shard, window), strict=True)
            rows, sizes = torch.cat(shards), [len(shard) for shard in shards]
            inputs = self._read(rows)
            self.network.mask_categories(inputs)
            targets = [
                repeat(None) if each is None else each[rows].to(self.device).split(sizes)
                for each in (self.label, self.weight, self.group)
            ]
            yield from map(Batch, inputs.split(sizes), *targets, shares, strict=False)

    def batch_count(self) -> int:
        """Returns the most batches that an epoch can have."""
        count = -(-len(self.label) // self.size)
        return count if self.group is not None else len(self._shuffle(torch.Generator()))

    def sample(self, count: int) -> Batch:
        """Returns some rows on the CPU, on which a network can be tried."""
        rows = torch.linspace(0, len(self.label) - 1, min(count, len(self.label))).long()
        weight, group = (None if each is None else each[rows] for each in (self.weight, self.group))
        inputs = self.network.precompute_inputs(self.inputs[rows])
        return Batch(inputs, self.label[rows], weight, group, 1.0)

    def _read(self, rows: torch.Tensor) -> torch.Tensor:
        if self.inputs.numel() > BUFFER_VALUES:
            return self.network.precompute_inputs(self.inputs.index_select(0, rows).to(self.device))
        if self._precomputed is None:
            self._precomputed = self.network.precompute_inputs(self.inputs.to(self.device))
        return self._precomputed.index_select(0, rows.to(self.device))

    def _shuffle(self, generator: torch.Generator) -> Sequence[torch.Tensor]:
        if self.group is not None:
            return _group_batches(self.group, self.size, generator)
        buffer_rows = max(1, BUFFER_VALUES // self.inputs[0].numel())
        order = _shuffle_rows(len(self.label), buffer_rows, generator)
        batches = list(order.split(self.size))
        # Layers such as BatchNorm fail on a single row.
        if len(batches) > 1 and len(batches[-1]) < min(2 * rank_and_size()[1], self.size):
            batches[-2:] = [torch.cat(batches[-2:])]
        return batches

    def _shard(self, batch: torch.Tensor) -> tuple[torch.Tensor, float]:
        rank, workers = rank_and_size()
        if workers == 1:
            return batch, 1.0
        if self.group is None:
            shard = batch[rank::workers]
            share = len(shard) / len(batch)
        else:
            groups, index = self.group[batch].unique(return_inverse=True)
            shard = batch[index % workers == rank]
            share = len(groups[rank::workers]) / len(groups)
        return (shard if len(shard) and not self.is_whole else batch), share


def _shuffle_rows(count: int, buffer_rows: int, generator: torch.Generator) -> torch.Tensor:
    """Returns a random order in which each ``buffer_rows`` rows come from few places of the file.

    A full shuffle of a file that is larger than the memory would read a page for every row.
    """
    if count <= buffer_rows:
        return torch.randperm(count, generator=generator)
    block_rows = max(1, buffer_rows // _BLOCKS_PER_BUFFER)
    starts = torch.randperm(-(-count // block_rows), generator=generator) * block_rows
    order, done = torch.empty(count, dtype=torch.int64), 0
    for blocks in starts.split(buffer_rows // block_rows):
        rows = (blocks[:, None] + torch.arange(block_rows)).flatten()
        rows = rows[rows < count]
        order[done : done + len(rows)] = rows[torch.randperm(len(rows), generator=generator)]
        done += len(rows)
    return order


def _group_batches(
    group: torch.Tensor, size: int, generator: torch.Generator
) -> Sequence[torch.Tensor]:
    """Returns shuffled batches of row indexes, without splitting ranking groups."""
    group_rank = torch.randperm(int(group.max()) + 1, generator=generator)[group]
    order = torch.argsort(group_rank, stable=True)
    group_start = torch.searchsorted(group_rank[order], group_rank[order])
    _, sizes = torch.unique_consecutive(group_start // size, return_counts=True)
    return list(order.split(sizes.tolist()))
