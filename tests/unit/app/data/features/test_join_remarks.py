"""Joins point out errors, NaN, conflicting labels and misspelled constants."""

from __future__ import annotations

import math
import random
from collections import Counter
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest

import tondo
from tests.support.findings.texts import finding_texts
from tondo.app.installation.compose import open_platform
from tondo.features.definitions.library import resolve
from tondo.features.errors import BadInput
from tondo.features.findings import FindingError
from tondo.features.offline.join import run_join
from tondo.features.offline.joining import staged_join
from tondo.features.offline.joining.engine import thread_runner
from tondo.features.offline.joining.spine import spine_parts
from tondo.features.offline.retrieval.dated_spine import DateRange, write_dated_spine

START = datetime(2025, 3, 1, tzinfo=UTC)
END = START + timedelta(days=90)
DEFINITIONS = """
from datetime import datetime
import tondo.features as f
from tondo.features import col, ref

e = f.Entity("e", key="k")
s = f.Source("s", table="lake.s", event_time="at",
             schema={"k": str, "at": datetime, "text": str, "n": int, "x": float})
v = f.FeatureView("v", entity=e, source=s, features={
    "parsed": f.sum(col("text").cast(float)), "filled": ref("parsed").fill_null(0),
    "total": f.sum(col("n")), "mean": f.mean(col("x")),
    "clean": f.sum(col("x")).where(col("x") == col("x")),
    "valid": f.sum(col("text").cast(float)).where(col("text") != "n/a"),
    "other": f.count().where(col("text") != "N/A "),
})
r = f.RequestView("r", {}, {"twice": ref("v:parsed") * 2})
sales = f.Source("sales", table="lake.sales", event_time="at", joins=[v],
                 schema={"k": str, "at": datetime})
sold = f.FeatureView("sold", entity=e, source=sales, features={
    "worth": f.sum(col("v__parsed")), "others": f.max(col("v__other")),
})
labels = f.Source("labels", table="lake.labels", event_time="at", available_at="known",
                  schema={"k": str, "at": datetime, "known": datetime, "y": int})
"""
SPINE = [{"k": key, "event_time": END} for key in "abc"]


def event(key: str, day: int = 0, text: str = "1", n: int = 1, x: float = 1.0) -> dict[str, Any]:
    """A row of the source."""
    return {"k": key, "at": START + timedelta(day), "text": text, "n": n, "x": x}


@pytest.fixture
def store(tmp_path: Path) -> Any:
    """An installation in which the definitions are applied."""
    (tmp_path / "definitions.py").write_text(DEFINITIONS)
    opened = tondo.open(tmp_path / "home")
    opened.apply(tmp_path / "definitions.py")
    return opened


def test_errors_and_nan_are_reported_with_their_causes(store: Any, tmp_path: Path) -> None:
    """By a join, by a new and a reused training set, and for the cells of a materialization."""
    store.ingest("s", [event("a", 0, "n/a", 2**62), event("a", 1, n=2**62), event("b", x=math.nan)])
    remarks = finding_texts(store.write_join(SPINE, "v:*", tmp_path / "out.csv"))
    cast, overflow, nan, spelling = remarks
    assert "v:parsed in 1, v:filled in 1 of 3 rows. Cause: a value from 'text' that cannot" in cast
    assert "v:total in 1 of 3 rows. Cause: a 64-bit integer overflow" in overflow
    assert "NaN: v:mean in 1 of 3 rows" in nan
    assert "v:other compares text with 'N/A '" in spelling
    assert [finding_texts(store.create_training_set(SPINE, "v:*")) for _ in range(2)] == [
        remarks
    ] * 2
    online = finding_texts(store.materialize("v"))
    assert {r.replace("3 rows", "2 entities") for r in (cast, overflow)} <= set(online)


def test_errors_and_misspelled_constants_behind_a_join_are_reported(
    store: Any, tmp_path: Path
) -> None:
    """The sum skips the rows whose joined value is an error, so nothing else would show them."""
    store.ingest("s", [event("a", 0), event("a", 5, "n/a"), event("b", 0)])
    sales = [("a", 1), ("a", 6), ("a", 7), ("b", 1)]
    store.ingest("sales", [{"k": key, "at": START + timedelta(day)} for key, day in sales])
    remarks = finding_texts(store.write_join(SPINE, "sold:*", tmp_path / "out.csv"))
    spelling, error = remarks
    assert "v:other compares text with 'N/A '" in spelling
    assert "v:parsed in 2 of 4 rows of lake.sales. Cause: a value from 'text'" in error
    assert error in finding_texts(store.materialize("sold"))


def test_right_values_get_no_remark(store: Any, tmp_path: Path) -> None:
    """Nor does a constant that is stored in one load, and in another spelling in others."""
    store.ingest("s", [event("a", text="n/a")])
    store.ingest("s", [event("b", text="N/A ")])
    assert not finding_texts(store.write_join(SPINE, ["v:other", "v:total"], tmp_path / "out.csv"))


@pytest.mark.parametrize("is_staged", [False, True])
def test_every_bad_value_is_counted_once(
    store: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_staged: bool
) -> None:
    """In memory, and in tasks so small that buckets are divided."""
    monkeypatch.setattr(staged_join, "TASK_ROWS", 20)
    pick = random.Random(1)
    events = [
        event(
            pick.choice("abcdef"),
            day,
            text="n/a" if pick.random() < 0.05 else "2",
            x=math.nan if pick.random() < 0.05 else 1.0,
        )
        for day in range(120)
    ]
    spine = [{"k": pick.choice("abcdefg"), "event_time": START + timedelta(d)} for d in range(120)]
    errors = nans = 0
    for row in spine:
        seen = [e for e in events if e["k"] == row["k"] and e["at"] < row["event_time"]]
        errors += any(e["text"] == "n/a" for e in seen)
        nans += any(math.isnan(e["x"]) for e in seen)
    store.ingest("s", events)
    platform = open_platform(home=tmp_path / "home")
    plan, rows = resolve(platform.library(), "v:*,r:*"), pa.Table.from_pylist(spine)
    out, run = tmp_path / "out.parquet", thread_runner()
    bad = run_join(plan, platform.lake(), rows, out, run, 2, always_staged=is_staged).bad_values
    assert min(errors, nans) > 0
    assert bad.errors == Counter(dict.fromkeys(("v:parsed", "v:filled", "r:twice"), errors))
    assert bad.nans == Counter({"v:mean": nans})


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("labels", "words"),
    [
        ([(1, 1), (1, 0)], "differ in y (1 case). The smallest value is used"),
        ([(-1, 7)], "must match the row's k. It must also occur at or after the row's timestamp"),
        ([(1, 1), (1, 1), (2, 0)], None),
    ],
)
def test_conflicting_and_missing_labels_are_reported(
    store: Any, tmp_path: Path, labels: list[tuple[int, int]], words: str | None
) -> None:
    """Equal labels, and those at different times, do not conflict."""
    known = END + timedelta(2)
    store.ingest("s", [event("a")])
    rows = [{"k": "a", "at": END + timedelta(day), "known": known, "y": y} for day, y in labels]
    store.ingest("labels", rows)
    join = partial(store.write_join, SPINE, "v:total", tmp_path / "out.csv", label="labels:y")
    assert "have no label yet" in finding_texts(join(within="7d"))[0]
    store.ingest("labels", [{"k": "b", "at": END, "known": END + timedelta(8), "y": 0}])
    assert [words in remark for remark in finding_texts(join(within="7d"))] == (
        [True] if words else []
    )


def test_a_plan_refuses_only_a_bare_number(store: Any, tmp_path: Path) -> None:
    """Both windows are stored as the same number."""
    windows = '{"a": f.count().over(f.minutes(36)), "b": f.count().over(2_160_000_000)}'
    code = f'{DEFINITIONS}w = f.FeatureView("w", entity=e, source=s, features={windows})'
    (tmp_path / "definitions.py").write_text(code)
    with pytest.raises(FindingError, match="the window of b is only 36min") as caught:
        store.apply(tmp_path / "definitions.py")
    assert "window of a" not in str(caught.value)


def test_messages_use_the_terms_of_the_input(store: Any, tmp_path: Path) -> None:
    """Shares are percentages, and an unquoted NO is text."""
    with pytest.raises(BadInput, match="add up to 160%"):
        store.create_training_set(SPINE, "v:total", shares={"a": 80, "b": 80})
    (tmp_path / "a.yaml").write_text(
        "apiVersion: tondo/v1\nkind: Schedule\nmetadata: {name: h}\n"
        'spec: {view: v, cron: "0 * * * *", timezone: NO}\n'
    )
    with pytest.raises(BadInput, match="unknown time zone 'NO'"):
        store.apply(tmp_path / "a.yaml")


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("constant", "stored", "is_reported"),
    [
        ("shiped", "shipped", True),
        ("cancelled", "canceled", True),
        ("refunded", "shipped", False),
        ("category_1", "category_2", False),
    ],
)
def test_a_constant_with_a_typing_error_is_reported(
    store: Any, tmp_path: Path, constant: str, stored: str, is_reported: bool
) -> None:
    """A value that merely has not occurred yet is not."""
    (tmp_path / "definitions.py").write_text(DEFINITIONS.replace("N/A ", constant))
    store.apply(tmp_path / "definitions.py")
    store.ingest("s", [event("a", text=stored)])
    remarks = finding_texts(store.write_join(SPINE, "v:other", tmp_path / "out.csv"))
    assert [f"rows contain {stored!r}" in text for text in remarks] == [True] * is_reported


def test_a_key_cannot_be_the_time_column(store: Any, tmp_path: Path) -> None:
    """Neither in generated rows, nor in a file."""
    store.ingest("s", [event("a")])
    platform = open_platform(home=tmp_path / "home")
    plan, out = resolve(platform.library(), "v:total"), tmp_path / "out.arrow"
    with pytest.raises(BadInput, match="'k' cannot be the time column"):
        write_dated_spine(plan, platform.lake(), DateRange(0, 10), out, "k")
    with pytest.raises(BadInput, match="'k' cannot be the time column"):
        next(spine_parts(pa.Table.from_pylist(SPINE), plan, "k"))
