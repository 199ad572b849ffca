"""Features by the command line, without a cluster: rows in, values out, definitions that change."""

from __future__ import annotations

from pathlib import Path

from tests.conftest import Tondo


def test_values_that_are_missing_say_why(tondo: Tondo, applied: Path) -> None:
    """A view that nobody brought online, and a key that nobody gave, are named."""
    ran = tondo("features", "get", "fraud")
    assert set(ran.data["states"].values()) == {"absent"}
    assert "key card is missing" in ran.err
    ran = tondo("features", "get", "fraud", "--key", "card=a")
    assert "error" in ran.data["states"].values()
    assert "tondo features materialize spending" in ran.err
    assert "null   error" in tondo("features", "get", "fraud", "--key", "card=a", "-o", "table").out


def test_a_stream_needs_no_column_for_when_an_event_became_known(tondo: Tondo, shop: Path) -> None:
    """The log says it; rows that come as files are known from when they happened."""
    definitions, table = shop / "definitions.py", 'table="lake.payments"'
    text = definitions.read_text()
    definitions.write_text(text.replace(table, f'{table}, stream="p"'))
    tondo("apply", shop, "--yes")
    head = "card,amount,paid_at"
    Path("old.csv").write_text(f"{head}\na,1.0,2013-01-01T00:00:00Z\n")
    Path("new.csv").write_text(f"{head}\na,3.0,2013-01-01T00:10:00Z\n")
    Path("spine.csv").write_text("card,event_time\na,2013-01-01T01:00:00Z\n")
    join = (
        "features",
        "join",
        "--spine",
        "spine.csv",
        "--features",
        "spending:*",
        "--out",
        "o.csv",
    )
    assert tondo("features", "ingest", "payments", "old.csv").code == 0
    assert tondo("features", "ingest", "payments", "new.csv", "--stream").code == 0
    assert tondo(*join).code == 0
    assert Path("o.csv").read_text().endswith(",1,1\n")
    definitions.write_text(text.replace(table, f'{table}, stream="p", partitions=2'))
    assert "partitions, not 2" in tondo("plan", shop).err
    definitions.write_text(text.replace("lake.payments", "lake.paid"))
    assert tondo("apply", shop, "--yes").code == 0
    assert tondo("features", "ingest", "payments", "old.csv").code == 0
    definitions.write_text(text.replace(table, 'table="lake.paid", stream="p"'))
    refused = tondo("apply", shop, "--yes")
    assert (refused.code, "available_at=" in refused.err) == (1, True)


def test_a_source_may_change_with_rows_in_its_table(tondo: Tondo, applied: Path) -> None:
    """A new column is null in old rows, a dropped one is no loss; another type is refused."""
    Path("paid.csv").write_text("card,amount,paid_at\na,1.0,2013-01-01T00:00:00Z\n")
    assert tondo("features", "ingest", "payments", "paid.csv").code == 0
    definitions = applied / "definitions.py"
    text = definitions.read_text()
    definitions.write_text(text.replace('"amount": float', '"amount": int'))
    refused = tondo("plan", applied)
    assert (refused.code, "definitions.py:" in refused.err, "'amount'" in refused.err) == (1, 1, 1)
    definitions.write_text(
        text.replace('"amount": float', '"amount": float, "tip": float').replace(
            'mean(col("amount"))', 'mean(col("tip"))'
        )
    )
    assert tondo("apply", applied, "--yes").code == 0
    Path("spine.csv").write_text("card,event_time\na,2013-01-01T01:00:00Z\n")
    join = ("features", "join", "--spine", "spine.csv", "--features", "spending:*", "--out")
    assert tondo(*join, "old.csv").code == 0
    assert Path("old.csv").read_text().endswith(",,1\n")
    Path("more.csv").write_text("card,amount,tip,paid_at\na,1.0,0.5,2013-01-01T00:30:00Z\n")
    assert tondo("features", "ingest", "payments", "more.csv").code == 0
    assert tondo(*join, "new.csv").code == 0
    assert Path("new.csv").read_text().endswith(",0.5,2\n")


def test_statistics_are_computed_kept_and_described(tondo: Tondo, applied: Path) -> None:
    """Numbers and a plot for people, data for scripts; an old meaning is told as such."""
    rows = [f"a,{i}.0,2013-01-01T00:{i:02}:00Z" for i in range(60)]
    Path("paid.csv").write_text("\n".join(["card,amount,paid_at", *rows]))
    assert "statistics" not in tondo("features", "describe", "spending", "-o", "json").data
    tondo("features", "ingest", "payments", "paid.csv")
    shown = tondo("features", "stats", "spending")
    assert (shown.code, "60 events from lake.payments" in shown.out) == (0, True), shown.err
    assert "█" in shown.out
    described = tondo("features", "describe", "spending:count_3h", "-o", "json").data
    (count,) = described["statistics"]["features"]
    assert (count["minimum"], count["maximum"], sum(count["counts"])) == (1, 60, 60)
    assert described["statistics"]["current"]
    definitions = applied / "definitions.py"
    definitions.write_text(definitions.read_text().replace("hours(3)", "hours(6)"))
    tondo("apply", applied, "--yes")
    assert "definition has changed since" in tondo("features", "describe", "spending").out
