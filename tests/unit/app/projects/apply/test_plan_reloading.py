"""A plan says when stored rows keep the reading of an earlier definition."""

from __future__ import annotations

from datetime import datetime
from pathlib import Path
from typing import Any

import pytest

from tests.conftest import Tondo
from tondo.app.catalog.resources import StoredResource, resource_from_definition
from tondo.app.control.plan import plan
from tondo.app.installation.table_size import TableSize
from tondo.features import Delta, Source, days

DEFINITIONS = """
from datetime import datetime
import tondo.features as f
s = f.Source("s", table="lake.s", event_time="at", event_id="id",
    schema={{"id": str, "k": str, "at": datetime, "x": float}}, **{{"times": "UTC", {}}})
v = f.FeatureView("v", entity=f.Entity("k", "k"), source=s, features={{"x": f.sum(f.col("x"))}})
"""


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("option", "total"),
    [('"times": "Asia/Tokyo"', "3"), ('"expect": {"large": f.col("x") > 1}', "")],
)
def test_the_command_reloads_the_rows(
    tondo: Tondo, tmp_path: Path, option: str, total: str
) -> None:
    """The note only appears once there are rows, and its command gives the new reading."""
    project, rows, spine, out = (tmp_path / name for name in ("p", "a.csv", "q.csv", "o.csv"))
    project.mkdir()
    rows.write_text("id,k,at,x\n1,a,2025-03-01 10:00,1\n2,a,2025-03-01 12:00,2\n")
    spine.write_text("k,event_time\na,2025-03-01T11:00:00Z\n")
    (project / "definitions.py").write_text(DEFINITIONS.format(""))
    tondo("apply", project, "--yes")
    (project / "definitions.py").write_text(DEFINITIONS.format(option))
    assert "not reprocessed" not in tondo("plan", project).out
    tondo("features", "ingest", "s", rows)
    text = tondo("apply", project, "--yes").out
    assert "are not reprocessed" in text
    command = text.partition("tondo features ingest")[2].splitlines()[0].split()
    assert tondo("features", "ingest", *(rows if w == "FILES" else w for w in command)).code == 0
    tondo("features", "join", "--spine", spine, "--features", "v:x", "--out", out)
    assert out.read_text().splitlines()[1].rpartition(",")[2] == total


def notes(old: dict[str, Any], new: dict[str, Any], rows: int = 5) -> str:
    """The consequences of changing the options of a source with so many rows."""
    schema = {"id": str, "at": datetime, "seen": datetime, "gone": bool}
    common = {"table": "lake.s", "event_time": "at", "schema": schema}
    before, after = (
        resource_from_definition(Source("s", **common | options)) for options in (old, new)
    )
    sizes = dict.fromkeys(("lake.s", "lake.t"), TableSize(rows))
    (change,) = plan([StoredResource(before, 1, 1, 0, 0)], [after], sizes=sizes).changes
    return "; ".join(change.consequences)


@pytest.mark.parametrize(
    ("option", "added", "removed"),
    [
        ({"event_id": "id"}, "now count only once", "are no longer deduplicated"),
        ({"event_time": "seen"}, "have seen as their event time", "have at as their event time"),
        ({"available_at": "seen"}, "based on seen", "based on their event time"),
        ({"sequence": "id"}, "timestamps by id", "timestamps by value"),
        ({"lateness": days(1)}, "1d late are now excluded", "as late are now included"),
        ({"before_image": "gone"}, "are subtracted", "count as events"),
        ({"keep": days(9)}, "older than 9d are deleted", "does not restore"),
        ({"table": "lake.t"}, "lake.s will no longer be used", "lake.t will no longer be used"),
    ],
)
def test_a_plan_says_how_stored_rows_are_reinterpreted(
    option: dict[str, Any], added: str, removed: str
) -> None:
    """In both directions, and only if there are rows."""
    assert added in notes({}, option)
    assert removed in notes(option, {})
    assert not notes(option, {}, rows=0)


def test_a_plan_says_which_side_of_a_hybrid_source_is_dropped() -> None:
    external, streamed = {"at": Delta("/history"), "table": ""}, {"stream": "s"}
    hybrid = external | streamed
    assert not notes(external, hybrid)
    assert "now count only once" in notes(external, hybrid | {"event_id": "id"})
    assert "streamed events in lake.s will no longer be used" in notes(hybrid, external)
    assert "rows in /history will no longer be used" in notes(hybrid, streamed)
    assert "/history will no longer be used" in notes(hybrid, hybrid | {"at": Delta("/other")})
    assert "maintenance will delete them" in notes(streamed, hybrid)


WINDOWED = DEFINITIONS.replace('f.col("x"))', 'f.col("x")).over(f.days(1))')


def _loaded_project(tondo, folder, text):
    file, rows = folder / "p" / "definitions.py", folder / "a.csv"
    file.parent.mkdir()
    file.write_text(text)
    rows.write_text("id,k,at,x\n1,a,2025-03-01 10:00,1\n")
    tondo("apply", file.parent, "--yes")
    tondo("features", "ingest", "s", rows)
    return file


@pytest.mark.sampled
@pytest.mark.parametrize("view", ["v", "w"])
def test_a_renamed_source_gets_the_same_notes(tondo, tmp_path, view):
    """Also if its view is renamed with it."""
    file = _loaded_project(tondo, tmp_path, WINDOWED.format(""))
    renamed = file.read_text().replace('("s"', '("t"').replace('("v"', f'("{view}"')
    file.write_text(renamed)
    assert "Source/t replaces" not in tondo("plan", file.parent).out
    file.write_text(renamed.replace('event_id="id"', "keep=f.days(2)"))
    text = tondo("plan", file.parent).out
    assert "Source/t replaces s, and event_id= applies to stored rows too" in text
    assert "will delete rows in lake.s older than 2d" in text


def test_deleting_the_source_that_keeps_a_table_is_pointed_out(tondo, tmp_path):
    """By a plan, and by the command."""
    short = WINDOWED.format('"keep": f.days(9000)')
    archive = 'archive = f.Source("archive", table="lake.s", event_time="at", schema=s.schema)'
    file = _loaded_project(tondo, tmp_path, short + archive)
    file.write_text(short)
    assert "older than 9000d" in tondo("plan", file.parent).out
    assert "older than 9000d" in tondo("delete", "Source/archive", "--yes").err
