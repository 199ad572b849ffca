"""A project over a table that another tool writes, from the command line."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tests.conftest import Tondo
from tondo.app.installation.compose import open_platform
from tondo.app.monitoring.diagnostics.service.next_step import next_command
from tondo.app.monitoring.quality.service.freshness import check_freshness

DEFINITIONS = """from datetime import datetime

from tondo.features import Entity, FeatureView, Parquet, Source, col, count, hours, mean

payments = Source(
    "payments",
    at=Parquet("{folder}"),
    event_time="paid_at",
    schema={{"card": str, "shop": int, "amount": float, "paid_at": datetime}},
)
card, pair = Entity("card", key="card"), Entity("pair", key=("card", "shop"), type=(str, int))
spending = FeatureView(
    "spending",
    entity=card,
    source=payments,
    features={{"mean_3h": mean(col("amount")).over(hours(3)), "n": count()}},
)
by_shop = FeatureView("by_shop", entity=pair, source=payments, features={{"n": count()}})
"""
PROJECT = "apiVersion: tondo/v1\nkind: Project\nmetadata: {name: shop}\n"


def payments(*cards: str, **types: Any) -> pa.Table:
    """A payment of each card, a minute apart, until now."""
    now = datetime.now(UTC)
    times = [now - timedelta(minutes=len(cards) - i) for i in range(len(cards))]
    rows = {"card": cards, "shop": 1, "amount": 2.5, "paid_at": times}
    return pa.table(
        {name: pa.array(values if name in ("card", "paid_at") else [values] * len(cards),
                        types.get(name)) for name, values in rows.items()}
    )  # fmt: skip


@pytest.fixture
def definitions(tmp_path: Path, tondo: Tondo) -> Path:
    """A project, applied, over a folder with one file."""
    (tmp_path / "payments").mkdir()
    pq.write_table(payments("ada", "ben", "ada"), tmp_path / "payments" / "1.parquet")
    path = tmp_path / "definitions.py"
    path.write_text(DEFINITIONS.format(folder=tmp_path / "payments"))
    (tmp_path / "project.yaml").write_text(PROJECT)
    ran = tondo("apply", tmp_path, "--yes")
    assert ran.code == 0, ran.err
    assert f"tondo features materialize spending ({tmp_path}/payments)" in ran.out
    return path


def test_values_are_online_without_an_ingest(definitions: Path, tondo: Tondo) -> None:
    """After `materialize`, which is what comes next; new rows come with the next one."""
    assert next_command(open_platform()) == "tondo up"
    for number, cards in enumerate([("ada", "ben", "ada"), ("ada",)], 1):
        pq.write_table(payments(*cards), definitions.parent / "payments" / f"{number}.parquet")
        assert tondo("features", "materialize", "spending").code == 0
        ran = tondo("features", "get", "spending:*", "--key", "card=ada", "-o", "json")
        assert ran.data["values"] == {"spending__mean_3h": 2.5, "spending__n": 1 + number}


def test_freshness_is_that_of_the_table(definitions: Path) -> None:
    """Its newest row counts, if it is new enough."""
    platform = open_platform()
    now, sources = platform.clock.now(), platform.library().sources()
    (fresh,) = check_freshness(platform.lake(), sources, now, 600_000_000)
    (stale,) = check_freshness(platform.lake(), sources, now, 1_000_000)
    assert (fresh.stale, stale.stale) == (False, True)


@pytest.mark.parametrize(
    ("rows", "said"),
    [
        (payments("ada").drop_columns("amount"), "has no column 'amount'"),
        (payments("ada", amount=pa.float64()).set_column(2, "amount", pa.array([True])),
         "has type bool, but the source declares float"),
    ],
    ids=["missing", "type"],
)  # fmt: skip
def test_plan_finds_what_has_changed_there(
    definitions: Path, tondo: Tondo, rows: pa.Table, said: str
) -> None:
    """It names the file and line of the source; a new column does not matter."""
    folder = definitions.parent / "payments"
    pq.write_table(payments("ada").append_column("new", pa.array([1])), folder / "2.parquet")
    assert tondo("plan", definitions).code == 0
    pq.write_table(rows, folder / "3.parquet")
    ran = tondo("plan", definitions)
    assert (ran.code, f"{definitions}:5: " in ran.err, said in ran.err) == (1, True, True), ran.err


def test_nothing_can_be_loaded_into_it(definitions: Path, tondo: Tondo) -> None:
    """Its own tool adds rows."""
    file = definitions.parent / "payments" / "1.parquet"
    for options, said in (
        ([], "cannot ingest files"),
        (["--replace", "2025-01-01"], "cannot ingest files"),
        (["--stream"], "has no stream"),
    ):
        ran = tondo("features", "ingest", "payments", file, *options)
        assert (ran.code, said in ran.err, "Hint" in ran.err) == (1, True, True), ran.err


def test_an_erasure_is_complete_once_the_rows_are_gone_there(
    definitions: Path, tondo: Tondo
) -> None:
    """Until then the values go, also those of its pairs, and the table is named."""
    for view in ("spending", "by_shop"):
        assert tondo("features", "materialize", view).code == 0
    command = ["features", "erase", "card", "--key", "card=ada", "--yes", "-o", "json"]
    ran = tondo(*command)
    folder = definitions.parent / "payments"
    (left,) = ran.data["left"]
    assert (ran.code, left.startswith(f"{folder} has 2 matching rows")) == (1, True)
    assert {place["name"].partition("@")[0]: place["rows"] for place in ran.data["places"]
            if place["kind"] == "online"} == {"spending": 1, "by_shop": 1}  # fmt: skip
    pq.write_table(payments("ben"), folder / "1.parquet")
    assert tondo(*command).data["complete"] is True
