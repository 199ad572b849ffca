"""A condition whose constant matches no row is reported, wherever it stands."""

from __future__ import annotations

import random
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest

import tondo
from tests.support.findings.texts import finding_texts
from tondo.features import col, first, last, ref
from tondo.features.findings.results import read_findings
from tondo.features.offline.checks.text_constants import LiteralCheck
from tondo.features.offline.checks.value_origins import NameScope, TableScanner
from tondo.features.offline.memory import MemoryLake

START = datetime(2025, 3, 1, tzinfo=UTC)
DEFINITIONS = """
from datetime import datetime
import tondo.features as f
from tondo.features import col, ref

WORD = {word!r}
e = f.Entity("e", key="k")
s = f.Source("s", table="lake.s", event_time="at", schema=dict(k=str, at=datetime, status=str))
v = f.FeatureView("v", entity=e, source=s, features=dict(
    status=f.last(col("status")), n=f.count(), tier=f.when(ref("n") > 1, "paid", "free"),
    x1=f.count().where(col("status") == WORD),
    x2=f.count().where(col("status").lower().strip() != WORD),
    x3=f.sum(f.when(col("status").starts_with(WORD), 1, 0)),
    x4=ref("status").contains(WORD),
    x5=ref("status").fill_null("none").is_in(["none", WORD]),
    x6=ref("tier") == WORD,
))
r = f.RequestView("r", dict(status=str), dict(
    x7=ref("v:status").ends_with(WORD), x8=col("status") == WORD))
t = f.Source("t", table="lake.t", event_time="at", schema=dict(k=str, at=datetime), joins=[v])
w = f.FeatureView("w", entity=e, source=t, features=dict(x9=f.mean(col("v__status") == WORD)))
inputs = f.FeatureService("inputs", ["v:n", "v:status"])
"""
MODEL = """
from tondo.features import col, days, ref
from tondo.training import CanvasModel, RollingSplit, Spine

MODEL = CanvasModel(
    family="p.m", service="inputs",
    spine=Spine("lake.s", time="at", label=col("status").is_in(["paid", "shiped"]),
                where=col("status") != "Open"),
    split=RollingSplit(train=days(200), validate=days(50), test=days(50)),
    columns={"n": ref("v:n"), "paid": ref("v:status") == "payed"},
)
"""


def open_store(folder: Path, word: str, rows: int) -> Any:
    """An installation with orders, whose conditions all test for one word."""
    (folder / "p/models/m").mkdir(parents=True)
    (folder / "p/definitions.py").write_text(DEFINITIONS.format(word=word))
    (folder / "p/models/m/model.py").write_text(MODEL)
    store = tondo.open(folder / "home")
    store.apply(folder / "p")
    events = [{"k": "a", "at": START + timedelta(day)} for day in range(rows)]
    statuses = ["paid", "open", "shipped"] * rows
    store.ingest("s", [row | {"status": statuses[n]} for n, row in enumerate(events)])
    store.ingest("t", events)
    return store


@pytest.mark.thorough
@pytest.mark.parametrize("word", ["paid", "payed"])
def test_every_place_is_checked(tmp_path: Path, word: str) -> None:
    """By joins in each format, training sets and materializations."""
    store = open_store(tmp_path, word, 3)
    spine = [{"k": "a", "event_time": START + timedelta(9), "status": "paid"}]
    outs = [tmp_path / f"out.{suffix}" for suffix in ("csv", "arrow", "parquet")]
    results = [(store.write_join(spine, "v:*,r:*,w:*", out), 9) for out in outs]
    results += [(store.create_training_set(spine, "v:*,r:*,w:*"), 9), (store.materialize("v"), 6)]
    for result, count in results:
        text = " ".join(str(each) for each in read_findings(result) if repr(word) in str(each))
        assert sum(f":x{n}" in text for n in range(10)) == count * (word == "payed")


@pytest.mark.thorough
def test_training_checks_the_label_the_row_filter_and_the_columns(tmp_path: Path) -> None:
    """None of these mistakes stops the training."""
    text = " ".join(finding_texts(open_store(tmp_path, "paid", 300).train("p.m", local=True)))
    assert "The label compares status with 'shiped'" in text
    assert "The spine's where= compares status with 'Open'" in text
    assert "The column paid compares v:status with 'payed'" in text


def remarks(pieces: Any, dtype: str = "str", **features: Any) -> list[str]:
    """The remarks on some features of a column x, whose values come in pieces."""
    table = TableScanner("t", {"x": dtype}, lambda _: (pa.table({"x": each}) for each in pieces))
    check, scope = LiteralCheck(MemoryLake(), {}), NameScope(table)
    for name, feature in features.items():
        scope.features[f"@{name}"] = check.add(name, feature, scope)
    return [*map(str, check.remarks())]


@pytest.mark.thorough
def test_exactly_the_constants_without_a_match_are_reported() -> None:
    """Python's string methods are the reference."""
    pick = random.Random(1)
    tests = {"__eq__": "__eq__", "__ne__": "__eq__", "contains": "__contains__"}
    tests |= {"starts_with": "startswith", "ends_with": "endswith"}
    for _ in range(300):
        constant, *words = ("".join(pick.choices("aAß ", k=pick.randint(1, 3))) for _ in range(7))
        expr, values, test = ref("latest"), words, pick.choice([*tests])
        for step in pick.choices(["lower", "upper", "strip"], k=pick.randint(0, 2)):
            expr, values = getattr(expr, step)(), [getattr(each, step)() for each in values]
        pieces = [[word, None] * 20 for word in words]
        reported = remarks(pieces, latest=last(col("x")), y=getattr(expr, test)(constant))
        assert bool(reported) != any(getattr(each, tests[test])(constant) for each in values)


def test_absent_values_are_only_reported_if_that_is_surprising() -> None:
    """It is not in a small table, for a guard, in a long list, or for parts of different rows."""
    x, rows = col("x"), [["new", "paid"] * 50]
    assert "values include 'new', 'paid'" in remarks(rows, y=x == "settled")[0]
    assert "with 7, which matches no row" in remarks([[1, 2] * 50], "int", y=x == 7)[0]
    assert not remarks([["new", "paid"]], y=x == "settled")
    assert not remarks(rows, y=x != "", z=x.is_in(["paid", *"abcdef"]))
    assert not remarks(rows, a=first(x), b=last(x), y=ref("a") + ref("b") == "newpaid")


def test_reading_stops_early() -> None:
    """At the first match, or after about a million rows."""
    pieces: Iterator[pa.Array] = iter([pa.array(["paid"] * 50_000)] * 100)
    assert not remarks(pieces, y=col("x") == "paid")
    assert "none of the first 1,000,000 rows" in remarks(pieces, y=col("x") == "settled")[0]
    assert len([*pieces]) == 100 - 1 - 21
