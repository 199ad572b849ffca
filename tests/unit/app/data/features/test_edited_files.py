"""Edited data files never count twice, and never lose a correction, without the user being told."""

from __future__ import annotations

import random
import shlex
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

import tondo as api
from tests.conftest import Tondo
from tests.support.findings.texts import finding_texts
from tondo.app.errors import Conflict
from tondo.app.installation.compose import open_platform
from tondo.features.findings.reporting import FindingError

Rows = list[tuple[int, str, int]]
KINDS = {
    "plain": "",
    "time": "event_time='at'",
    "both": "event_time='at', event_id='id'",
}
DEFINITIONS = """
from datetime import datetime
import tondo.features as f
sales = f.Source("sales", table="lake.sales", schema={{"id": int, "at": datetime, "x": int}}, {})
"""
VIEW = """
item = f.Entity("item", "id", int)
latest = f.FeatureView("latest", source=sales, entity=item, features={"x": f.last(f.col("x"))})
"""


def generated(first: int, count: int) -> Rows:
    """Rows with consecutive ids, a minute apart."""
    draw = random.Random(first)
    ids = range(first, first + count)
    return [(i, f"2025-03-01T{i // 60:02}:{i % 60:02}:00Z", draw.randrange(9)) for i in ids]


FIRST = generated(0, 40)
EDITS: dict[str, Rows] = {
    "sorted": FIRST[::-1],
    "appended": FIRST + generated(40, 7),
    "corrected": [(i, at, x + 10 * (i % 5 == 0)) for i, at, x in FIRST],
    "rescaled": [(i, at, x + 100) for i, at, x in FIRST],
    "removed": FIRST[3:],
}


def write(path: Path, rows: Rows, end: str = "\n") -> Path:
    """Writes rows as CSV."""
    path.write_bytes(end.join(["id,at,x", *(",".join(map(str, row)) for row in rows)]).encode())
    return path


def stored() -> list[tuple[int, int]]:
    """The ids and values in the table."""
    rows = open_platform().lake().scan("lake.sales").to_pylist()
    return sorted((row["id"], row["x"]) for row in rows)


def values(rows: Rows) -> list[tuple[int, int]]:
    """The same for generated rows."""
    return sorted((i, x) for i, _, x in rows)


@pytest.fixture
def loaded(tmp_path: Path, tondo_home: Path) -> Callable[..., Any]:
    """Opens a store that has loaded the first rows into a kind of source."""

    def load(kind: str, more: str = "") -> Any:
        project = tmp_path / "project"
        project.mkdir()
        (project / "definitions.py").write_text(DEFINITIONS.format(KINDS[kind]) + more)
        store = api.open()
        store.apply(project)
        store.ingest("sales", write(tmp_path / "first.csv", FIRST), sync=True)
        return store

    return load


@pytest.mark.sampled
@pytest.mark.parametrize("edit", EDITS)
@pytest.mark.parametrize("kind", KINDS)
def test_the_table_follows_the_file(
    kind: str, edit: str, loaded: Any, tondo: Tondo, tmp_path: Path
) -> None:
    """By itself if no stored row goes, else with the printed command; and back again."""
    store = loaded(kind)
    for rows, file in (
        (EDITS[edit], write(tmp_path / "new name.csv", EDITS[edit], "\r\n")),
        (FIRST, tmp_path / "first.csv"),
    ):
        before = stored()
        try:
            lines = finding_texts(store.ingest("sales", file, sync=True))
        except Conflict as error:
            assert stored() == before
            lines = error.hint.splitlines()
        assert bool(lines) == bool({*before} - {*values(rows)}), lines
        if lines:
            command = next(line for line in lines if str(file) in line).rpartition(": tondo ")[2]
            ran = tondo(*shlex.split(command))
            assert ran.code == 0, ran.err
        assert stored() == values(rows)
        repeated = store.ingest("sales", file, sync=True)
        assert (repeated["nothingToDo"], finding_texts(repeated)) == (True, [])


@pytest.mark.sampled
@pytest.mark.parametrize("edit", ["sorted", "corrected", "rescaled"])
@pytest.mark.parametrize("kind", KINDS)
def test_ingest_is_right_or_says_so(kind: str, edit: str, loaded: Any, tmp_path: Path) -> None:
    """Repeated rows without an id are refused. Otherwise, a remark means that the table differs."""
    store, file = loaded(kind), write(tmp_path / "first.csv", EDITS[edit])
    if kind != "both" and edit != "rescaled":
        with pytest.raises(FindingError, match="--replace"):
            store.ingest("sales", file)
        assert stored() == values(FIRST)
        return
    remarks = finding_texts(store.ingest("sales", file))
    assert any("--replace" in each for each in remarks) == (stored() != values(EDITS[edit]))


@pytest.mark.sampled
@pytest.mark.parametrize("kind", KINDS)
def test_a_growing_folder_is_loaded_once(kind: str, loaded: Any, tmp_path: Path) -> None:
    """Earlier files are not loaded again with a new one."""
    store, files = loaded(kind), [tmp_path / "first.csv"]
    for first in (40, 50):
        files.append(write(tmp_path / f"{first}.csv", generated(first, 10)))
        assert store.ingest("sales", files, sync=True)["rows"] == 10
        assert store.ingest("sales", files, sync=True)["nothingToDo"]
    assert stored() == values(FIRST + generated(40, 10) + generated(50, 10))


def test_changed_facts_reach_requests(loaded: Any, tmp_path: Path) -> None:
    """Their view is named until it is materialized again."""
    store = loaded("plain", VIEW)
    store.materialize("latest")
    file = write(tmp_path / "first.csv", EDITS["corrected"])
    assert "--replace all" in finding_texts(store.ingest("sales", file, sync=True))[0]
    repeated = store.ingest("sales", file, sync=True)
    assert (repeated["nothingToDo"], repeated["toMaterialize"]) == (True, ["latest"])
    store.materialize("latest")
    assert "toMaterialize" not in store.ingest("sales", file, sync=True)
