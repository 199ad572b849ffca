"""Joins and training sets say when history is deleted, or when splits do not divide the rows."""

import random
import re
from datetime import UTC, datetime, timedelta

import pytest

import tondo
from tests.support.findings.texts import finding_texts
from tondo.features.errors import TondoError
from tondo.features.offline.tables import maintenance

DEFINITIONS = """
from datetime import datetime
import tondo.features as f

e = f.Entity("e", key="k")
s = f.Source("s", table="lake.s", event_time="at", available_at="known", event_id="id",
             keep=f.days(30), schema={"id": int, "k": str, "at": datetime, "known": datetime})
v = f.FeatureView("v", entity=e, source=s, features={"n": f.count().over(f.days(7))})
"""
NOW = datetime.now(UTC).replace(minute=0, second=0, microsecond=0)
TIMES = [NOW - timedelta(hours=hours) for hours in range(1, 60 * 24)]
EVENTS = [{"id": n, "k": "a", "at": at, "known": at} for n, at in enumerate(TIMES)]
SPINE = [{"k": "a", "event_time": at} for at in TIMES[: 45 * 24]]


@pytest.fixture
def store(tmp_path):
    """An installation with an event in each hour of 60 days, of which 30 are to be kept."""
    (tmp_path / "definitions.py").write_text(DEFINITIONS)
    opened = tondo.open(tmp_path / "home")
    opened.apply(tmp_path / "definitions.py")
    opened.ingest("s", EVENTS)
    return opened


@pytest.mark.sampled
@pytest.mark.filterwarnings("ignore:.*keep=. deleted")
@pytest.mark.parametrize("has_mark", [True, False], ids=["today", "earlier releases"])
def test_rows_whose_windows_were_deleted_are_counted(store, tmp_path, monkeypatch, has_mark):
    """The reference is the same join before the deletion."""

    def remarks(rows, **options):
        return finding_texts(store.write_join(rows, "v:n", tmp_path / "out.csv", **options))

    before, loaded_at = store.join(SPINE, "v:n")["v__n"].to_pylist(), datetime.now(UTC)
    assert not remarks(SPINE)
    if not has_mark:
        monkeypatch.setattr(maintenance, "EXPIRED", "unused")
    store.maintain()
    after = store.join(SPINE, "v:n")["v__n"].to_pylist()
    intact = [row for row, old, new in zip(SPINE, before, after, strict=True) if old == new]
    (remark,) = remarks(SPINE)
    assert f"v:n is incomplete in {len(SPINE) - len(intact)} rows" in remark
    assert remark in finding_texts(store.create_training_set(SPINE, "v:n"))
    assert "the label is incomplete" in str(remarks(SPINE, label="s:id", within="1d"))
    assert not remarks(intact)
    assert not remarks(SPINE, as_of=loaded_at)
    assert "incomplete" in str(finding_texts(store.materialize("v", until=NOW - timedelta(28))))
    assert "findings" not in store.materialize("v")
    store.ingest("s", EVENTS, replace="all")
    assert not remarks(SPINE)


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(6))
def test_empty_overlapping_and_incomplete_splits_are_reported(store, seed):
    """The reference is a set of times for each split."""
    pick, times = random.Random(seed), {row["event_time"] for row in SPINE}
    periods = {name: sorted(pick.sample(TIMES, 2), reverse=name == "c") for name in "abc"}
    a, b, _ = ({at for at in times if start <= at < end} for start, end in periods.values())
    text = " ".join(finding_texts(store.create_training_set(SPINE, "v:n", splits=periods))).replace(
        ",", ""
    )
    assert "'c' has no rows" in text
    assert re.findall(r"have (\d+) rows? in common", text) == [str(len(a & b))] * bool(a & b)
    assert f"omit {len(times - a - b)} of" in text


def test_shares_are_percentages(store):
    """Fractions are refused if they add up to 1, and pointed out otherwise."""
    with pytest.raises(TondoError, match="Use fit=80, check=20"):
        store.create_training_set(SPINE, "v:n", shares={"fit": 0.8, "check": 0.2})
    with pytest.raises(TondoError, match="both a time range and a percentage"):
        store.create_training_set(SPINE, "v:n", shares={"fit": 80}, splits={"fit": (None, NOW)})
    assert "add up to 0.8%" in str(
        finding_texts(store.create_training_set(SPINE, "v:n", shares={"fit": 0.8}))
    )
    assert not finding_texts(store.create_training_set(SPINE, "v:n", shares={"fit": 100}))


def test_a_known_id_with_another_arrival_time_is_reported(store):
    """An exact copy is only counted."""
    report = store.ingest("s", [EVENTS[0], EVENTS[1] | {"known": NOW}])
    (remark,) = finding_texts(report)
    assert remark.startswith("skipped 1 row whose id is stored with a different known")
