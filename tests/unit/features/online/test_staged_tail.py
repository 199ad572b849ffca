"""The tail of a table that does not fit into memory is that of one that does."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from tests.support.features.materialize import NAME, SOURCE, VIEW, lake_of
from tests.support.features.staged_tail import KEYS, events
from tondo.features.errors import Unavailable
from tondo.features.offline.memory import MemoryLake
from tondo.features.online import tail_cells
from tondo.features.online.materialize import materialize, view_id
from tondo.features.online.memory import MemoryStore
from tondo.features.values.keys import key_bytes


class Piece(NamedTuple):
    """Every third row of a snapshot."""

    snapshot: int
    part: int
    rows: int


class FilledInPieces(MemoryLake):
    """Its tables are read in pieces, as those of files are."""

    def files(self, table: str, *, snapshot: int, where: Any = ()) -> list[Any]:
        """Three, which have every third row."""
        return [Piece(snapshot, part, 400_000) for part in range(3)]

    def read(self, table: str, files: list[Any], *, columns: Any, where: Any = ()) -> Any:
        """The rows of a file."""
        (piece,) = files
        rows = self.scan(table, columns=columns, snapshot=piece.snapshot, where=where)
        return rows.take([*range(piece.part, rows.num_rows, 3)])


@pytest.mark.parametrize("event_id", ["id", None, ("id", "k")])
def test_stages_make_the_same_cells(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, event_id: Any
) -> None:
    """Of every entity, whichever of the events with one id counts."""
    view = replace(VIEW, source=replace(SOURCE, event_id=event_id))
    lake, whole, staged = lake_of(*events(4_000)), MemoryStore(), MemoryStore()
    pieces = FilledInPieces()
    pieces.__dict__.update(lake.__dict__)
    done = materialize(view, lake, whole, 80_000, now=90_000)
    monkeypatch.setattr(tail_cells, "IN_MEMORY_ROWS", 900)
    monkeypatch.setattr(tail_cells, "_TASK_ROWS", 500)
    stages: list[tuple[str, int, int]] = []
    found = materialize(
        *(view, pieces, staged, 80_000),
        now=90_000,
        progress=lambda *step: stages.append(step),
        scratch=tmp_path,
    )
    assert found == done
    assert done.keys > 290
    wanted = [(view_id(view), key_bytes([key]) or b"") for key in KEYS]
    assert staged.read(wanted, 80_000) == whole.read(wanted, 80_000)
    assert stages[-1][0] == "materialize entities"
    assert stages[-1][1] == stages[-1][2] > 3
    assert [*tmp_path.iterdir()] == []


def test_a_failure_leaves_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Neither a version nor files."""
    monkeypatch.setattr(tail_cells, "IN_MEMORY_ROWS", 900)
    pieces, store = FilledInPieces(), MemoryStore()
    pieces.__dict__.update(lake_of(*events(4_000)).__dict__)

    def failing(stage: str, task: Any, work: Any) -> Any:
        task(work[0])
        raise Unavailable("a task failed")

    with pytest.raises(Unavailable, match="a task failed"):
        materialize(VIEW, pieces, store, 80_000, now=90_000, run=failing, scratch=tmp_path)
    assert store.versions(NAME) == ()
    assert [*tmp_path.iterdir()] == []
