"""Joins without a spine and with labels from the command line; training sets made again."""

from __future__ import annotations

import resource
import shutil
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tests.conftest import Tondo
from tondo.app.installation.compose import open_platform
from tondo.features.errors import BadInput
from tondo.features.offline.retrieval.dated_spine import DateRange
from tondo.features.offline.retrieval.splits import EntitySplit, entity_splits, select_split

START = datetime(2026, 3, 1, tzinfo=UTC)
HOURS = 72


@pytest.fixture
def paid(shop: Path, tondo: Tondo, tmp_path: Path) -> Path:
    """The shop's project, applied, with a payment every hour by one of five cards."""
    lines = [
        f"c{i % 5 if i < 48 else 0},{i}.5,{(START + timedelta(hours=i)).isoformat()}"
        for i in range(HOURS)
    ]
    path = tmp_path / "payments.csv"
    path.write_text("\n".join(["card,amount,paid_at", *lines, f",1.0,{START.isoformat()}"]) + "\n")
    assert tondo("apply", shop / "definitions.py", "--yes").code == 0
    assert tondo("features", "ingest", "payments", path).code == 0
    return tmp_path


def asked(rows: list[tuple[str | None, int]], path: Path) -> Path:
    """A spine of cards and hours."""
    times = [START + timedelta(hours=hour) for _, hour in rows]
    clock = pa.timestamp("us", "UTC")
    pq.write_table(
        pa.table({"card": [c for c, _ in rows], "event_time": pa.array(times, clock)}), path
    )
    return path


def test_each_time_has_the_entities_known_by_then(paid: Path, tondo: Tondo) -> None:
    """No card has paid before the first day; later all have rows, as a spine would give them."""
    out, again = paid / "out.parquet", paid / "again.parquet"
    days = ["--from", "2026-03-01T00:00Z", "--until", "2026-03-04T00:00Z"]
    ran = tondo("features", "join", "--features", "fraud", "--out", out, *days, "--every", "1d")
    assert ran.code == 0, ran.err
    found = pq.read_table(out)
    cards = {(row["card"], row["event_time"].day) for row in found.to_pylist()}
    assert cards == {(f"c{i}", day) for i in range(5) for day in (2, 3)}
    spine = paid / "spine.parquet"
    pq.write_table(found.select(["card", "event_time"]), spine)
    command = ["features", "join", "--features", "fraud", "--spine", spine, "--out", again]
    assert tondo(*command).code == 0
    assert pq.read_table(again).equals(found)


def test_only_entities_of_the_range_are_asked_for(paid: Path, tondo: Tondo) -> None:
    """On the third day one card pays; without a step it is asked for at the end, under any name."""
    out = paid / "out.parquet"
    days = ["--from", "2026-03-03T00:00Z", "--until", "2026-03-04T00:00Z", "--time", "asked_at"]
    assert tondo("features", "join", "--features", "fraud", "--out", out, *days).code == 0
    (row,) = pq.read_table(out).to_pylist()
    assert (row["card"], row["spending__count_3h"]) == ("c0", 3)
    assert row["asked_at"] == datetime(2026, 3, 4, tzinfo=UTC)


def test_a_range_without_events_gives_no_rows(paid: Path, tondo: Tondo) -> None:
    """The columns are there all the same."""
    out = paid / "out.parquet"
    days = ["--from", "2025-01-01T00:00Z", "--until", "2025-01-02T00:00Z"]
    assert tondo("features", "join", "--features", "fraud", "--out", out, *days).code == 0
    found = pq.read_table(out)
    assert found.num_rows == 0
    assert {"card", "event_time", "spending__mean_3h"} <= set(found.column_names)


def test_wrong_usage_says_so(paid: Path, tondo: Tondo) -> None:
    """Exit code 2 with a hint, and no file."""
    out = paid / "out.parquet"
    for wrong in (
        [],
        ["--from", "2026-03-01T00:00Z"],
        ["--spine", "x.csv", "--every", "1d"],
        ["--from", "2026-03-02T00:00Z", "--until", "2026-03-01T00:00Z"],
        ["--from", "2026-03-01T00:00Z", "--until", "2026-03-02T00:00Z", "--every", "soon"],
        ["--from", "2026-03-01T00:00Z", "--until", "2026-03-09T00:00Z", "--every", "1ms"],
        ["--spine", "x.csv", "--label", "payments"],
        ["--spine", "x.csv", "--label", "payments:amount", "--within", "0d"],
        ["--spine", "x.csv", "--within", "2d"],
        ["--spine", "x.csv", "--label-on", "card"],
        ["--spine", "x.csv", "--label-id", "id"],
        ["--spine", "x.csv", "--label", "payments:amount", "--label-id", "id", "--label-on", "x"],
        ["--spine", "x.csv", "--unlabelled", "drop"],
    ):
        ran = tondo("features", "join", "--features", "fraud", "--out", out, *wrong)
        assert (ran.code, "Hint" in ran.err, out.exists()) == (2, True, False), wrong


def test_labels_are_joined_and_unlabeled_rows_dropped(paid: Path, tondo: Tondo) -> None:
    """The card's next payment within two hours; a row without one stays with null, or goes."""
    spine, out = asked([("c0", 10), ("c1", 10), ("c9", 10)], paid / "spine.parquet"), paid / "o.csv"
    out = paid / "out.parquet"
    command = ["features", "join", "--features", "fraud", "--spine", spine, "--out", out]
    command += ["--label", "payments:amount", "--within", "2h"]
    assert tondo(*command).code == 0
    assert pq.read_table(out)["label"].to_pylist() == [10.5, 11.5, None]
    assert tondo(*command, "--unlabelled", "drop").code == 0
    assert pq.read_table(out)["card"].to_pylist() == ["c0", "c1"]
    kept = ["sets", "create", *command[2:6], *command[8:], "--unlabelled", "drop", "-o", "json"]
    made = tondo(*kept)
    assert pq.read_table(made.data["data"]).equals(pq.read_table(out))


def test_a_large_spine_is_not_held_in_memory(
    paid: Path, tondo: Tondo, monkeypatch: pytest.MonkeyPatch
) -> None:
    """However few events there are; the answer is the same."""
    spine = asked([(f"c{i % 5}", i % HOURS) for i in range(5_000)], paid / "spine.parquet")
    command = ["features", "join", "--features", "fraud", "--spine", spine, "--out"]
    assert tondo(*command, paid / "held.parquet").code == 0
    monkeypatch.setattr("tondo.features.offline.joining.engine.MAX_IN_MEMORY_SPINE_ROWS", 1_000)
    monkeypatch.setattr("tondo.features.offline.joining.engine.join_table", None)
    assert tondo(*command, paid / "staged.parquet").code == 0
    assert pq.read_table(paid / "staged.parquet").equals(pq.read_table(paid / "held.parquet"))


def test_a_key_with_invalid_utf8_is_rejected(paid: Path, tondo: Tondo) -> None:
    """As a terminal gives it that speaks another encoding."""
    ran = tondo("features", "get", "fraud", "--key", "card=\udcff")
    assert (ran.code, "UTF-8" in ran.err) == (2, True)


def test_a_full_disk_leaves_nothing(
    paid: Path, tondo: Tondo, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A large join whose scratch files find no room says so, and removes them."""
    spine = asked([(f"c{i % 5}", i % HOURS) for i in range(50_000)], paid / "spine.parquet")
    monkeypatch.setattr("tondo.features.offline.joining.engine.IN_MEMORY_ROWS", 0)
    before, limits = set(paid.iterdir()), resource.getrlimit(resource.RLIMIT_FSIZE)
    command = ["features", "join", "--features", "fraud", "--spine", spine]
    resource.setrlimit(resource.RLIMIT_FSIZE, (200_000, limits[1]))
    try:
        ran = tondo(*command, "--out", paid / "out.parquet")
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)
    assert (ran.code, set(paid.iterdir())) == (1, before)
    assert "scratch space" in ran.err
    assert tondo(*command, "--out", paid / "out.parquet").code == 0


def test_a_training_set_is_listed_shown_and_made_again(paid: Path, tondo: Tondo) -> None:
    """To the same bytes, also after more events came; its splits hold what they say."""
    spine = asked([(f"c{i % 5}", i) for i in range(40)], paid / "spine.parquet")
    command = ["sets", "create", "--spine", spine, "--features", "fraud", "-o", "json"]
    made = tondo(*command, "--split", "old=..2026-03-02T00:00Z", "--share", "fit=60",
                 "--share", "test=40")  # fmt: skip
    assert made.code == 0, made.err
    id = made.data["id"]
    assert [one["id"] for one in tondo("sets", "list", "-o", "json").data] == [id]
    shown = tondo("sets", "show", id[:6], "-o", "json").data
    assert (shown["rows"], list(shown["splits"])) == (40, ["old", "fit", "test"])
    ingest = ("features", "ingest", "payments", paid / "payments.csv")
    assert tondo(*ingest, "--again", "--allow-duplicates").code == 0
    out = paid / "again.parquet"
    rebuilt = tondo("sets", "rebuild", id, "--out", out, "-o", "json")
    assert (rebuilt.code, rebuilt.data["answer"]) == (0, "bit-equal")
    assert out.read_bytes() == Path(shown["data"]).read_bytes()


def test_a_failed_rebuild_reports_the_reason(paid: Path, tondo: Tondo) -> None:
    """Erased, a table that is gone, or other bytes: each has its answer, and exit code 1."""
    spine = asked([("c1", 10), ("c2", 10)], paid / "spine.parquet")
    id = tondo("sets", "create", "--spine", spine, "--features", "fraud", "-o", "json").data["id"]
    home = open_platform(None).home
    kept = home.training_sets / id / "spine.parquet"
    before = kept.read_bytes()
    asked([("c1", 11), ("c2", 10)], kept)
    assert _answer(tondo, id) == (1, "different")
    kept.write_bytes(before)
    assert _answer(tondo, id) == (0, "bit-equal")
    assert tondo("features", "erase", "card", "--key", "card=c1", "--yes").code == 0
    assert _answer(tondo, id) == (1, "erased")
    other = asked([("c3", 10)], paid / "other.parquet")
    id = tondo("sets", "create", "--spine", other, "--features", "fraud", "-o", "json").data["id"]
    shutil.rmtree(home.lake)
    assert _answer(tondo, id) == (1, "gone")
    assert tondo("sets", "show", "nothing").code == 1


def _answer(tondo: Tondo, id: str) -> tuple[int, str]:
    ran = tondo("sets", "rebuild", id, "-o", "json")
    assert not list(open_platform(None).home.training_sets.glob(".making-*"))
    return ran.code, ran.data["answer"]


def test_no_entity_is_on_both_sides() -> None:
    """Splits by entity part all rows, each key to one side, whatever its type and order."""
    keys = [f"k{i % 200}" for i in range(1_000)]
    rows = pa.table({"k": [*keys, None], "n": [i % 3 for i in range(1_001)]})
    splits = entity_splits(("k",), {"fit": 700, "test": 300})
    parts = {
        name: select_split(rows, "t", split)["k"].to_pylist() for name, split in splits.items()
    }
    assert not set(parts["fit"]) & set(parts["test"])
    assert sorted(parts["fit"] + parts["test"]) == sorted(keys)
    assert 100 < len(set(parts["fit"])) < 180
    with pytest.raises(BadInput, match="exceeds 100%"):
        entity_splits(("k",), {"fit": 700, "test": 301})
    with pytest.raises(BadInput, match="invalid entity split"):
        EntitySplit((), 0, 10)


def test_dates_are_bounded() -> None:
    """The end does not belong to them; without a step it is the one time."""
    assert DateRange(0, 10, 4).times() == [0, 4, 8]
    assert DateRange(0, 8, 4).times() == [0, 4]
    assert DateRange(0, 8).times() == [8]
    with pytest.raises(BadInput, match="too many"):
        DateRange(0, 10**9, 1).times()
