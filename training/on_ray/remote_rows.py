"""Streams a worker's shard of rows from another node's disk."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import ray
from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy

from tondo.training.dataset import TrainingRows, read_parts

_PREFETCH_PARTS = 2


@dataclass(frozen=True, slots=True)
class RemoteRows:
    """Runs ``read_parts`` in a Ray task on the node with ID ``node``."""

    node: str

    def __call__(self, path: Path, shard: int, shards: int) -> Iterator[TrainingRows]:
        """Streams a shard in chunks, holding only a few chunks in memory at a time."""
        task = ray.remote(read_parts).options(
            name=f"read {path.name} for worker {shard + 1} of {shards}",
            num_cpus=0,
            scheduling_strategy=NodeAffinitySchedulingStrategy(self.node, soft=False),
            num_returns="streaming",
            _generator_backpressure_num_objects=_PREFETCH_PARTS,
        )
        for reference in task.remote(path, shard, shards):
            part: TrainingRows = ray.get(reference)
            # Object store memory is read-only, and must be freed for the next parts.
            yield replace(part, matrix=part.matrix.copy())
