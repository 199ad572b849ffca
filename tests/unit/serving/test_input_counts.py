"""The counts of what models read and answer, beside the histograms that monitors compute."""

from __future__ import annotations

import sqlite3
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from tondo.app.monitoring.quality.service.input_ledger import InputLedger
from tondo.features.durations import DAY, HOUR, MINUTE
from tondo.features.language.expressions import Col, lit
from tondo.serving.monitoring.drift import check
from tondo.serving.monitoring.input_counts import (
    InputCounts,
    MonitoredColumns,
    histogram_from_counts,
    reference_histogram,
    select_monitored_columns,
)
from tondo.training.package.answer import PROBABILITY, Answer
from tondo.training.package.baseline import Baseline, Bins, bins_of, category_bins, with_codes
from tondo.training.package.columns import MatrixColumn

RANDOM = np.random.default_rng(5)
NOW = 1_800_000_000_000_000 // DAY * DAY + 15 * HOUR


def _columns(**values: Any) -> tuple[list[MatrixColumn], Baseline]:
    made = [MatrixColumn(f"named_{name}", Col(name)) for name in values]
    scores = {"": bins_of(RANDOM.random(500))}
    return made, Baseline({name: bins_of(given) for name, given in values.items()}, scores)


def _taken(watched: MonitoredColumns, matrix: Any, scores: Any) -> dict[str, Any]:
    counts = InputCounts()
    watch = counts.create_observer("d", watched)
    for row in range(len(matrix)):
        watch(np.asarray(matrix[row : row + 1], np.float32), scores[row : row + 1])
    names, found = counts.take()["d"]
    assert counts.take() == {}
    return dict(zip(names, found, strict=True))


def _same(counts: Any, values: Any, bins: Bins) -> bool:
    """Whether counts are those that a monitor finds in the same values."""
    reference = reference_histogram(bins)
    return histogram_from_counts(reference, counts.tolist()) == reference.count(values)


def test_they_are_those_of_the_logged_values() -> None:
    """Also where values are equal to an edge, missing, few, or beyond all of the training."""
    training = {
        "tenths": RANDOM.integers(0, 30, 900) / 10,
        "normal": RANDOM.normal(size=900),
        "constant": np.full(900, 7.0),
        "flag": RANDOM.integers(0, 2, 900).astype(float),
    }
    columns, baseline = _columns(**training)
    served = {name: RANDOM.permutation(values)[:400] for name, values in training.items()}
    served["normal"][:40], served["tenths"][5:9] = np.nan, 1e30
    scores = RANDOM.random(400)
    watched = select_monitored_columns(columns, baseline, PROBABILITY)
    found = _taken(watched, np.column_stack(list(served.values())), scores)
    assert list(found) == [*training, "score"]
    for name, values in served.items():
        assert _same(found[name], values, baseline.features[name]), name
    assert _same(found["score"], scores, baseline.scores[""])


def test_texts_lists_and_named_scores_count_too() -> None:
    """Each class has its own counts; an input that is computed from others has none."""
    codes = RANDOM.integers(0, 4, 600).astype(float)
    items = RANDOM.normal(size=(600, 2))
    columns = [
        MatrixColumn("twice", Col("a") * lit(2)),
        MatrixColumn("carrier", Col("carrier"), None, ("AA", "B6", "DL", "UA")),
        MatrixColumn("last", Col("last"), 2),
    ]
    features = {"a": bins_of(items[:, 0]), "carrier": category_bins(codes)}
    features |= {f"last[{item}]": bins_of(items[:, item]) for item in (0, 1)}
    answer = Answer("classes", ("early", "late"))
    scores = RANDOM.random((600, 2))
    parts = {name: bins_of(scores[:, place]) for place, name in enumerate(answer.names)}
    watched = select_monitored_columns(columns, Baseline(features, parts), answer)
    found = _taken(watched, np.column_stack([items[:, 0] * 2, codes, items]), scores)
    assert list(found) == ["carrier", "last[0]", "last[1]", "score[early]", "score[late]"]
    assert _same(found["carrier"], codes, features["carrier"])
    assert _same(found["last[1]"], items[:, 1], features["last[1]"])
    assert _same(found["score[late]"], scores[:, 1], parts["late"])


def test_what_a_float32_cannot_tell_apart_is_not_counted() -> None:
    """Seconds since 1970 are 128 apart as float32: the edges of an hour would be wrong."""
    columns, baseline = _columns(
        time=1.7e9 + RANDOM.uniform(0, 3_600, 900), year=2_000.0 + RANDOM.integers(0, 25, 900)
    )
    watched = select_monitored_columns(columns, baseline, PROBABILITY)
    assert list(watched.edges) == ["year", "score"]
    assert watched.places.tolist() == [1]


def test_every_row_of_a_large_request_counts() -> None:
    """At once, so that its rows do not take the memory of others."""
    columns, baseline = _columns(a=np.arange(1_000.0))
    counts = InputCounts()
    watch = counts.create_observer("d", select_monitored_columns(columns, baseline, PROBABILITY))
    watch(np.arange(5_000, dtype=np.float32)[:, None], np.zeros(5_000))
    assert not counts._pending_buffers
    _, found = counts.take()["d"]
    assert found[0].sum() == 5_000
    assert found[0][11] >= 3_900  # all that is beyond the training data


def test_many_rows_are_counted_before_anybody_takes_them() -> None:
    """What waits to be counted keeps matrices in memory."""
    columns, baseline = _columns(a=np.arange(100.0))
    counts = InputCounts()
    watch = counts.create_observer("d", select_monitored_columns(columns, baseline, PROBABILITY))
    for _ in range(50_000):
        watch(np.zeros((1, 1), np.float32), np.zeros(1))
    counts.flush()
    assert sum(len(one.requests) for one in counts._pending_buffers) < 2_000
    assert counts.take()["d"][1][0].sum() == 50_000
    assert not counts._pending_buffers


def test_nothing_is_lost_between_threads() -> None:
    """Two copies of a model answer in several threads while another thread takes the counts."""
    columns, baseline = _columns(a=np.arange(100.0))
    watched, counts = select_monitored_columns(columns, baseline, PROBABILITY), InputCounts()
    copies = [counts.create_observer("d", watched), counts.create_observer("d", watched)]

    def answer(number: int) -> None:
        for _ in range(3_000):
            copies[number % 2](np.zeros((1, 1), np.float32), np.zeros(1))

    with ThreadPoolExecutor(4) as threads:
        answering = [threads.submit(answer, number) for number in range(4)]
        taken = []
        while not all(one.done() for one in answering):
            taken.append(counts.take())
    taken.append(counts.take())
    assert sum(found["d"][1][0].sum() for found in taken if found) == 12_000


@pytest.mark.parametrize(("rows", "width"), [(1, 4_096), (32, 512)])
def test_wide_rows_do_not_wait_for_as_many(rows: int, width: int) -> None:
    """Those of tokens or embeddings would take gigabytes."""
    columns, baseline = _columns(a=np.arange(100.0))
    counts = InputCounts()
    watch = counts.create_observer("d", select_monitored_columns(columns, baseline, PROBABILITY))
    for _ in range(2_000):
        watch(np.zeros((rows, width), np.float32), np.zeros(rows))
    counts.flush()
    kept = [matrix.nbytes for one in counts._pending_buffers for matrix, _ in one.requests]
    assert sum(kept) < 16 * 1024 * 1024


@pytest.mark.parametrize("first", [1.7e9, -1.7e9, 20_000_000.0])
def test_two_close_values_are_not_counted_either(first: float) -> None:
    """There is one edge then, and no distance between edges to judge by."""
    ids, flags = first + np.arange(900.0) % 2, 1_000.0 + np.arange(900.0) % 2
    columns, baseline = _columns(id=ids, flag=flags, huge=np.array([1e300, 2e300] * 450))
    assert list(select_monitored_columns(columns, baseline, PROBABILITY).edges) == ["flag", "score"]


@pytest.fixture
def ledger(tmp_path: Path) -> InputLedger:
    """An empty ledger."""
    return InputLedger(tmp_path / "control" / "inputs.db")


def _one(count: int, names: tuple[str, ...] = ("a",)) -> dict[str, Any]:
    return {"d": (names, np.full((len(names), 3), count, np.int64))}


def _rows(ledger: InputLedger, start: int, end: int, now: int = NOW) -> int | None:
    """How many rows were counted in a period, if that is known."""
    seen = ledger.seen("d", start, end, now)
    return None if seen is None else seen.rows


def test_replicas_and_times_add_up(ledger: InputLedger) -> None:
    """The counts of a period are those of all replicas in it; its ends are rounded outwards."""
    for hours_ago in (50, 30, 2, 1, 0):
        ledger.add([_one(1), _one(10)], NOW - hours_ago * HOUR)
    recent = ledger.seen("d", NOW - 90 * MINUTE, NOW + 1, NOW)
    assert recent is not None
    assert (recent.rows, recent.start, recent.end) == (66, NOW - HOUR, NOW)
    assert _rows(ledger, NOW - 40 * HOUR, NOW - 20 * HOUR) == 33
    assert _rows(ledger, NOW - 30 * DAY, NOW) == 5 * 33


def test_processes_that_add_at_the_same_time_lose_nothing(ledger: InputLedger) -> None:
    """The control plane does, and each check of a monitor."""
    ledger.add([_one(1)], NOW)
    with ThreadPoolExecutor(8) as together:
        list(together.map(lambda _: ledger.add([_one(1)], NOW), range(200)))
    assert _rows(ledger, NOW - HOUR, NOW + 1) == 3 * 201


def test_it_says_when_it_does_not_know(ledger: InputLedger) -> None:
    """An hour of last week is not known, nor is a model that was never asked."""
    assert _rows(ledger, NOW - DAY, NOW) is None
    ledger.add([_one(1)], NOW - 7 * DAY)
    assert ledger.seen("other", NOW - DAY, NOW, NOW) is None
    assert _rows(ledger, NOW - 7 * DAY, NOW - 7 * DAY + HOUR) is None
    assert _rows(ledger, NOW - HOUR, NOW) == 0


@pytest.mark.parametrize("days", [2, 2.5, 3, 4, 30])
def test_every_recent_window_is_known(ledger: InputLedger, days: float) -> None:
    """A moment passes between the choice of a window and the look at the counts."""
    ledger.add([_one(1)], NOW - HOUR)
    assert _rows(ledger, NOW - int(days * DAY), NOW, NOW + 50) == 3


def test_what_happened_before_anything_was_counted_is_not_known(ledger: InputLedger) -> None:
    """The log of predictions may know it. An idle time in between had no requests."""
    ledger.add([_one(1)], NOW - 9 * DAY)
    assert _rows(ledger, NOW - 20 * DAY, NOW - 12 * DAY) is None
    assert _rows(ledger, NOW - 7 * DAY, NOW) == 0


def test_models_that_nobody_asks_any_more_are_forgotten(ledger: InputLedger) -> None:
    """Each training makes another package, so that their names would grow for ever."""
    ledger.add([_one(1)], NOW)
    ledger.add([{"e": _one(1)["d"]}], NOW + 80 * DAY)
    ledger.add([{"f": _one(1)["d"]}], NOW + 100 * DAY)
    with closing(sqlite3.connect(ledger.path)) as db:
        known = db.execute("SELECT digest FROM columns ORDER BY digest").fetchall()
    assert known == [("e",), ("f",)]


def test_counts_of_other_columns_are_not_added(ledger: InputLedger) -> None:
    """A later release may count other columns of the same package."""
    ledger.add([_one(1)], NOW - HOUR)
    ledger.add([_one(1, ("a", "b"))], NOW)
    found = ledger.seen("d", NOW - DAY, NOW + 1, NOW)
    assert found is not None
    assert {name: int(each.sum()) for name, each in found.counts.items()} == {"a": 3, "b": 3}


def test_it_does_not_grow_for_ever(ledger: InputLedger) -> None:
    """Fine counts go first, and after 90 days all."""
    for day in range(120):
        ledger.add([_one(1)], NOW + day * DAY)
    now = NOW + 119 * DAY
    assert _rows(ledger, NOW, now + 1, now) == 3 * 90


@pytest.mark.parametrize("extreme", [None, -9999.0, 999_999.0, np.inf])
def test_rare_integers_do_not_hide_extremes(extreme: float | None) -> None:
    """The counts give the same report as the rows themselves."""
    random = np.random.default_rng(0)
    training, window = (random.lognormal(2.5, 1.2, n).round() for n in (3_000, 20_000))
    if extreme:
        window[:500] = extreme
    bins = with_codes(bins_of(training), training)
    watched = select_monitored_columns(
        [MatrixColumn("a", Col("a"))], Baseline({"a": bins}, {}), PROBABILITY
    )
    counts = watched.counts(window[:, None].astype(np.float32), np.zeros(len(window)))
    reference = reference_histogram(bins)
    report = check({"a": reference}, {"a": histogram_from_counts(reference, counts[0].tolist())})
    assert report == check({"a": reference}, {"a": reference.count(window)})
    assert bool(report.drifted) == bool(extreme)
