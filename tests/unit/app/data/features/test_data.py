"""Options for data formats, on the command line and in Python."""

from __future__ import annotations

from pathlib import Path

import pandas as pd
import pyarrow.parquet as pq
import pytest

import tondo as api
from tests.conftest import Tondo
from tondo.features import BadInput

PAID = """Payments of March;;
Card;Amount;Paid at
c1;1.250,50;01.03.2026 09:00
c1;80,25;01.03.2026 10:30
c2;7,5;29.03.2026 02:30
"""
WRITTEN = ("--times", "Europe/Berlin", "--dates", "day-first")


@pytest.fixture
def payments(shop: Path, tondo: Tondo, tmp_path: Path) -> Path:
    """The shop's project, applied, and its payments as a spreadsheet has them."""
    assert tondo("apply", shop / "definitions.py", "--yes").code == 0
    path = tmp_path / "payments.csv"
    path.write_text(PAID)
    return path


def test_the_command_says_what_the_file_does_not(payments: Path, tondo: Tondo) -> None:
    """Without the options nothing is loaded, and the hint names one that helps."""
    ran = tondo("features", "ingest", "payments", payments)
    assert ran.code == 1
    assert "column 'paid_at', row 1: '01.03.2026 09:00' is an ambiguous date" in ran.err
    assert "--dates day-first" in ran.err
    ran = tondo("features", "ingest", "payments", payments, *WRITTEN, "-o", "json")
    assert (ran.code, ran.data["rows"]) == (0, 3)
    assert "used in 1 of the rows" in ran.err


def test_a_join_reads_its_rows_in_the_same_way(
    payments: Path, tondo: Tondo, tmp_path: Path
) -> None:
    """Other columns are unchanged, and times are converted to UTC."""
    assert tondo("features", "ingest", "payments", payments, *WRITTEN).code == 0
    rows, out = tmp_path / "rows.csv", tmp_path / "out.parquet"
    rows.write_text("CARD;Event Time;zip\nc1;01.03.2026 10:00;01067\nc1;01.03.2026 12:00;10115\n")
    join = ("features", "join", "--spine", rows, "--features", "spending:count_3h", "--out", out)
    assert "--dates" in tondo(*join).err
    assert tondo(*join, *WRITTEN).code == 0
    found = pq.read_table(out).to_pylist()
    assert [row["spending__count_3h"] for row in found] == [1, 2]
    assert [row["zip"] for row in found] == ["01067", "10115"]
    assert found[0]["event_time"].isoformat() == "2026-03-01T09:00:00+00:00"


def test_an_option_that_means_nothing_is_wrong_usage(payments: Path, tondo: Tondo) -> None:
    """Before any file is read."""
    ran = tondo("features", "ingest", "payments", payments, "--times", "Europe/Berln")
    assert ran.code == 2
    assert "Europe/Berlin" in ran.err


def test_a_preview_says_how_a_file_fits(payments: Path, tondo: Tondo) -> None:
    """On its own it suggests a schema; for a source it names what is unclear or missing."""
    ran = tondo("features", "preview", payments)
    assert ran.code == 0
    assert "separated by semicolons, header in line 2, decimal separator ," in ran.out
    assert '    "amount": float,' in ran.out
    assert "is an ambiguous date" in ran.err
    ran = tondo("features", "preview", payments, "--source", "payments", *WRITTEN, "-o", "json")
    columns = {column["name"]: column for column in ran.data["columns"]}
    assert columns["paid_at"]["values"][0] == "2026-03-01T08:00:00Z"
    assert columns["amount"]["values"] == [1250.5, 80.25, 7.5]
    payments.write_text("card,amount,note\nc1,free,x\n")
    ran = tondo("features", "preview", payments, "--source", "payments")
    assert "amount: row 1: 'free' is not float" in ran.err
    assert "note: not in the schema" in ran.err
    assert "paid_at: not found in the file" in ran.err


def test_frames_without_zones_are_read(payments: Path, tondo_home: Path) -> None:
    """pandas creates such times by default; lists of rows may contain times as text."""
    store = api.open(tondo_home)
    times = pd.to_datetime(["2026-03-01 09:00", "2026-03-01 10:00"])
    frame = pd.DataFrame({"card": ["c1", "c1"], "amount": [5, 6], "paid_at": times})
    with pytest.raises(BadInput, match="times without a time zone"):
        store.ingest("payments", frame)
    assert store.ingest("payments", frame, times="UTC")["rows"] == 2
    asked = [
        {"card": "c1", "event_time": "2026-03-01 09:30"},
        {"card": "c1", "event_time": "2026-03-01 11:00"},
    ]
    joined = store.join(asked, "spending:count_3h", times="UTC")
    assert joined["spending__count_3h"].to_pylist() == [1, 2]
    zoned = [{"card": "c1", "event_time": "2026-03-01T12:00:00+01:00"}]
    assert store.join(zoned, "spending:count_3h")["spending__count_3h"].to_pylist() == [2]
