"""Loads say which rows conflict, are rejected or disappear, and plans which columns are empty."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.conftest import Ran, Tondo

DEFINITIONS = """
import tondo.features as f

shopper = f.Entity("shopper", key="who")
sales = f.Source(
    "sales", table="lake.sales", event_time="at", event_id="id", stream="sales",
    schema={"id": str, "who": str, "net": float, "at": "time"},
    expect={"net is positive": f.col("net") > 0},
)
spent = f.FeatureView("spent", entity=shopper, source=sales, features={"sum": f.sum(f.col("net"))})
homes = f.Source("homes", table="lake.homes", schema={"who": str, "city": str, "zip": str})
home = f.FeatureView("home", entity=shopper, source=homes, features={"at": f.last(f.col("city"))})
"""


class Shop:
    """An applied project with sales."""

    def __init__(self, folder: Path, tondo: Tondo) -> None:
        self.folder, self.tondo = folder, tondo

    def apply(self, definitions: str) -> str:
        """Applies definitions, and returns the output."""
        (self.folder / "definitions.py").write_text(definitions)
        return self.tondo("apply", self.folder, "--yes").out

    def load(self, rows: str, *options: str, columns: str = "id,who,net") -> Ran:
        """Loads sales such as ``a,ann,5@1``, with the day of May 2024 after the @."""
        lines = (row.replace("@", ",2024-05-0") + "T08:00:00Z\n" for row in rows.split())
        file = self.folder / "sales.csv"
        file.write_text(f"{columns},at\n{''.join(lines)}")
        return self.tondo("features", "ingest", "sales", file, *options)

    def total(self) -> float:
        """What Ann has spent."""
        self.tondo("features", "materialize", "spent")
        values = self.tondo("features", "get", "spent:sum", "--key", "who=ann").data["values"]
        return float(values["spent__sum"])


@pytest.fixture
def store(tmp_path: Path, tondo: Tondo) -> Shop:
    """Ann has spent 5 on May 2, and 6 on May 3."""
    (tmp_path / "p").mkdir()
    shop = Shop(tmp_path / "p", tondo)
    shop.apply(DEFINITIONS)
    assert shop.load("a,ann,5@2 b,ann,6@3").code == 0
    return shop


@pytest.mark.sampled
@pytest.mark.parametrize("options", [(), ("--again",), ("--stream",)])
def test_a_later_row_with_a_known_id_is_reported(store: Shop, options: tuple[str, ...]) -> None:
    """It does not count, although it is smaller or earlier."""
    assert "from the stored row with the same id" in store.load("a,ann,1@2 b,ann,9@1", *options).err
    assert store.total() == 11


def test_a_file_does_not_override_a_streamed_event(store: Shop) -> None:
    """Rows from files count from their event time, which is before any event of the stream."""
    store.load("c,ann,100@4", "--stream")
    assert "1 in conflict with stored rows" in store.load("c,ann,1@4").out
    assert store.total() == 111


def test_conflicts_and_missing_keys_within_one_load(store: Shop, tondo: Tondo) -> None:
    """The remarks name columns, but no values."""
    remarks = store.load("c,ann,1@4 c,ann,2@4 d,ann,3@4 d,ann,3@4 e,,1@4").err
    assert "rows with the same id differ in net (1 value duplicated" in remarks
    assert "without who" in remarks
    assert "differ in net" in store.load("f,ann,1@4 f,ann,2@4", "--stream").err
    (store.folder / "homes.csv").write_text("who,city,zip\nann,Bonn,9\nann,Oslo,1\n")
    loaded = tondo("features", "ingest", "homes", store.folder / "homes.csv")
    assert "same who differ in city, zip" in loaded.err
    assert "same who differ" in store.apply(DEFINITIONS.replace('col("city")', 'col("zip")'))


def test_simultaneous_rows_that_last_would_mix(store: Shop) -> None:
    """They are separate events, so the load asks for their order."""
    ends = '"net": f.last(f.col("net")), "id": f.last(f.col("id")), "sum":'
    store.apply(DEFINITIONS.replace('"sum":', ends))
    assert "sequence=" not in store.load("c,ann,2@4 d,ann,1@5").err
    assert "same who and at differ in id, net" in store.load("e,ann,2@6 f,ann,1@6").err


@pytest.mark.parametrize("options", [(), ("--stream",)])
def test_rejected_rows_name_their_rule(store: Shop, options: tuple[str, ...]) -> None:
    """They are not said to be from the future."""
    out = store.load("c,ann,-1@4 d,ann,1@4", *options).out
    assert "1 violating rule 'net is positive'" in out
    assert "future" not in out


def test_rejected_rows_cannot_empty_a_day(store: Shop) -> None:
    """Not even if the other days of the range get rows."""
    ran = store.load("a,ann,7@2 b,ann,-6@3", "--replace", "2024-05-02Z/2024-05-04Z")
    assert ran.code != 0
    assert "2024-05-03 empty" in ran.err
    assert "net is positive" in ran.err
    assert store.total() == 11


def test_a_replacement_says_what_it_removes(store: Shop) -> None:
    """Days without rows, days with fewer, and ids that are also outside the range."""
    store.load("c,ann,1@2 d,ann,1@6")
    remarks = store.load("d,ann,7@2", "--replace", "2024-05-01Z/2024-05-05Z").err
    assert "now empty for 2024-05-03" in remarks
    assert "fewer rows for 2024-05-02: 1 instead of 2" in remarks
    assert "outside the range" in remarks


def test_a_column_without_history(store: Shop, tondo: Tondo) -> None:
    """Plans, materializations and joins say so until the rows are loaded again."""
    empty = "column 'gross' is null in every row of lake.sales"
    assert empty in store.apply(DEFINITIONS.replace('"net"', '"gross"'))
    assert empty in tondo("features", "materialize", "spent").err
    store.load("c,ann,1@4", columns="id,who,gross")
    spine = store.folder / "spine.csv"
    spine.write_text("who,event_time\nann,2024-06-01T00:00:00Z\n")
    join = ("features", "join", "--spine", spine, "--features", "spent:sum", "--out", "out.csv")
    assert "2 of the 3 rows of lake.sales were stored before" in tondo(*join).err
    store.load(
        "a,ann,5@2 b,ann,6@3", "--replace", "2024-05-02Z/2024-05-04Z", columns="id,who,gross"
    )
    assert "gross" not in tondo(*join).err


def test_empty_facts_that_keep_an_earlier_value(store: Shop, tondo: Tondo) -> None:
    """The load is refused, and the hint gives a feature that sees the field as cleared."""

    def load(rows: str) -> str:
        (store.folder / "homes.csv").write_text("who,city,zip\n" + "\n".join(rows.split()) + "\n")
        return tondo("features", "ingest", "homes", store.folder / "homes.csv").err

    def city() -> str:
        tondo("features", "materialize", "home")
        values = tondo("features", "get", "home:at", "--key", "who=ann").data["values"]
        return str(values["home__at"])

    assert "empty" not in load("ann,Bonn,1 bob,,2 cy,Rome,3 di,Oslo,4")
    assert "empty" not in load("bob,,2 cy,Pisa, eve,,5 di,,4 di,Bern,4")
    remarks = load("ann,,1 bob,,2 cy,Pisa,3")
    assert "1 field is empty in this load but previously had a value" in remarks
    assert "Affected columns: city" in remarks
    assert "who=ann" in remarks
    assert "2 fields are empty" in load("ann,,1 cy,,3 ,,7")
    assert city() == "Bonn"
    store.apply(DEFINITIONS.replace('col("city")', 'col("city").fill_null("none")'))
    assert "empty" not in load("ann,,1")
    assert city() == "none"
    assert "empty" not in load("di,,4")
