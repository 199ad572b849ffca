"""Runs the commands in the README of examples/warehouse, with real dbt."""

from __future__ import annotations

import shlex
import shutil
import subprocess
import sys
from collections import Counter
from datetime import UTC, datetime
from pathlib import Path

import pyarrow.parquet as pq
import pytest

from tests.conftest import Tondo
from tests.servers import dbt
from tondo.app.client.local import local_store
from tondo.app.installation.compose import open_platform

EXAMPLE = Path(__file__).parents[2] / "examples" / "warehouse"


@pytest.mark.thorough
def test_the_refresh_after_a_dbt_run_is_incremental_and_exact(
    tondo: Tondo, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    programs, loads = {"dbt": dbt.installed(), "python": sys.executable}, []
    ignore = shutil.ignore_patterns("data", "target")
    monkeypatch.chdir(shutil.copytree(EXAMPLE, tmp_path / "warehouse", ignore=ignore))
    commands = Path("README.md").read_text().split("```console\n")[1].split("```")[0]
    for program, *arguments in map(shlex.split, commands.splitlines()):
        if program in programs:
            subprocess.run([programs[program], *arguments], check=True)
        else:
            result = tondo(*arguments, "-o", "json")
            assert result.code == 0, result.err
            loads += [result.data] if "materialize" in arguments else []
    day, end = datetime(2013, 3, 1, tzinfo=UTC), datetime(2013, 3, 2, tzinfo=UTC)
    rows = pq.read_table("data/landings.parquet", filters=[("reported_at", "<", end)]).to_pylist()
    changed = {row["tailnum"] for row in rows if row["reported_at"] >= day}
    assert [load.get("updatedKeys") for load in loads] == [None, len(changed)]
    flights = Counter(row["tailnum"] for row in rows)
    late = Counter(row["tailnum"] for row in rows if row["arr_delay"] > 15)
    store = local_store(open_platform())
    for tail in [*sorted(changed)[::40], *sorted(flights.keys() - changed)[::200]]:
        assert store.get("punctuality:*", {"tailnum": tail})["values"] == {
            "punctuality__flights": flights[tail],
            "punctuality__late_flights": late[tail],
        }
