"""A partition that goes on where nobody has seen it: what only the node before knew is not lost."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.crashes import Crash
from tests.support.features.stream_poison import DEATHS, POISON, deadly, deaths
from tests.support.features.stream_processor import FIRST, SOURCE, Bench
from tondo.features.algebra.state import EntityState
from tondo.features.offline.lake import OFFSET_COLUMN
from tondo.features.stream.processor import StreamProcessor
from tondo.features.stream.snapshots import CheckpointSnapshots, open_checkpoint
from tondo.training.artifacts import LocalArtifacts


class Nodes(Bench):
    """A partition with snapshots, whose next life may be on another node."""

    node = "a"

    def move(self, node: str) -> StreamProcessor:
        """The next life of the processor, on a node."""
        self.node = node
        return self.again()

    def _opened(self) -> StreamProcessor:
        shared = self.folder / "shared"
        snapshots = CheckpointSnapshots(shared, LocalArtifacts(shared))
        self.checkpoint = open_checkpoint(self.folder / self.node, snapshots)
        return StreamProcessor(SOURCE, self.views, 0, log=self.log, checkpoint=self.checkpoint,
                               store=self.store, lake=self.lake, snapshots=snapshots)  # fmt: skip


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[Nodes]:
    """One partition with nothing in it."""
    found = Nodes(tmp_path)
    yield found
    found.processor.close()


def test_what_was_put_aside_stays_so_on_another_node(
    nodes: Nodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The event that killed here would do no harm there, but the lake has it as a dead letter."""
    nodes.publish(FIRST)
    nodes.append({"id": "0"})
    assert deaths(nodes) == 0
    assert nodes.processor.snapshot() == 1
    monkeypatch.setattr(EntityState, "dump", deadly(Crash, limit=DEATHS))
    nodes.append(*({"id": str(i), "x": POISON if i == 3 else 1.0} for i in range(1, 7)))
    assert deaths(nodes) == DEATHS
    assert (nodes.value(), nodes.processor.land()) == (6, 6)
    nodes.move("b").catch_up(7, 0)
    assert (nodes.value(), nodes.processor.stats()["quarantined"]) == (6, 1)
    assert nodes.processor.land() == 0
    assert nodes.lake.scan("lake.s_dead_letters").column(OFFSET_COLUMN).to_pylist() == [3]


def test_a_new_node_lands_though_the_log_was_cut_behind_the_last_row(
    nodes: Nodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The events between the two were duplicates: the lake cannot say that they were read."""
    nodes.append({"id": "1"})
    nodes.processor.step()
    assert nodes.processor.land() == 1
    nodes.append({"id": "1"}, {"id": "1"})
    nodes.processor.step()
    assert nodes.processor.land() == 0
    nodes.append({"id": "2"})
    nodes.lose_before(3, monkeypatch)
    assert nodes.move("b").catch_up(4, 0) == 4
    assert nodes.processor.land() == 1
