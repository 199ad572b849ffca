"""A plan says when stored rows keep the reading of an earlier definition."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.conftest import Tondo

DEFINITIONS = """
from datetime import datetime
import tondo.features as f
s = f.Source("s", table="lake.s", event_time="at", event_id="id",
    schema={{"id": str, "k": str, "at": datetime, "x": float}}, **{{"times": "UTC", {}}})
v = f.FeatureView("v", entity=f.Entity("k", "k"), source=s, features={{"x": f.sum(f.col("x"))}})
"""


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
    assert "old reading" not in tondo("plan", project).out
    tondo("features", "ingest", "s", rows)
    text = tondo("apply", project, "--yes").out
    assert "keep the old reading" in text
    command = text.partition("tondo features ingest")[2].splitlines()[0].split()
    assert tondo("features", "ingest", *(rows if w == "FILES" else w for w in command)).code == 0
    tondo("features", "join", "--spine", spine, "--features", "v:x", "--out", out)
    assert out.read_text().splitlines()[1].rpartition(",")[2] == total
