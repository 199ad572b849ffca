"""Events that kill the stream processor."""

from __future__ import annotations

from collections.abc import Callable

from tests.support.crashes import Crash
from tests.support.features.stream_processor import Bench
from tondo.features.algebra.state import EntityState
from tondo.features.stream import states
from tondo.features.stream.attempts import MAX_CRASHES

POISON = 666.0
DEATHS = 1 + MAX_CRASHES
"""The first death says only among which events it is."""


def deadly(error: type[BaseException], limit: int | None = None) -> Callable[..., bytes]:
    """``EntityState.dump``, but that it ends the process where the poison is, so many times."""
    dump, left = EntityState.dump, [limit]

    def dumps(self: EntityState) -> bytes:
        tiles = [hop.tiles for group in self.groups for hop in group.hops]
        if str(POISON) in repr(tiles) and left[0] != 0:
            left[0] = None if left[0] is None else left[0] - 1
            raise error
        return dump(self)

    return dumps


def poison_merges(monkeypatch) -> None:
    """Compiled code does not see patched methods, so this calls them on what it has merged."""
    merge_dumps = states.merge_dumps

    def merge_and_serialize(slots, *dumps):
        return [
            states._serialize(EntityState.load(slots, d)) for _, d in merge_dumps(slots, *dumps)
        ]

    monkeypatch.setattr(states, "merge_dumps", merge_and_serialize)


def deaths(bench: Bench, most: int = 40) -> int:
    """Lives the worker's life until all was read; how many were too short, beginnings included."""
    count, is_dead = 0, False
    while count < most:
        try:
            if is_dead:
                bench.checkpoint.close()
                bench.processor = bench._opened()
                is_dead = False
            while bench.processor.step():
                bench.processor.flush()
            bench.processor.flush()
        except (Crash, MemoryError) as error:
            count, is_dead = count + 1, isinstance(error, Crash)
        else:
            return count
    raise AssertionError(f"it still dies after {most} times")
