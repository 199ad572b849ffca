"""Replay's comparison against plain loops over all rows, however the rows are batched."""

from __future__ import annotations

import gc
import math
import tracemalloc
from collections import Counter
from typing import Any

import numpy as np
import pyarrow as pa
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.support.training.comparisons import build_batch, compare
from tondo.app.times import parse_time
from tondo.training.comparison.accumulator import Comparison
from tondo.training.comparison.auc import PairedAuc
from tondo.training.comparison.batch import ComparisonSettings
from tondo.training.comparison.features import differs
from tondo.training.package.answer import Answer
from tondo.training.scoring import scores
from tondo.training.scoring.metrics import Outcomes, measure

pytestmark = pytest.mark.thorough
ANSWERS = [
    Answer("probability"),
    Answer("value"),
    Answer("ranking"),
    Answer("classes", ("a", "b", "c")),
    Answer("values", ("x", "y")),
    Answer("quantiles", ("0.1", "0.9")),
    Answer("retrieval"),
    Answer("embedding", width=3),
]
SEEDS = st.integers(0, 2**32)


def approximately(data: Any) -> Any:
    if isinstance(data, dict):
        return {key: approximately(value) for key, value in data.items()}
    if isinstance(data, list):
        return [approximately(value) for value in data]
    return pytest.approx(data, abs=1e-7) if isinstance(data, float) else data


def size_of(answer: Answer, old: list[float], new: list[float]) -> float:
    if math.isnan(old[0] + new[0]):
        return 0.0
    differences = [abs(a - b) for a, b in zip(old, new, strict=True)]
    return math.sqrt(sum(d * d for d in differences)) if answer.width else max(differences)


def decisions_of(answer: Answer, rows: list[list[float]]) -> list[Any]:
    if answer.kind in ("ranking", "retrieval"):
        requests = [[score for (score,) in rows[k : k + 5]] for k in range(0, len(rows), 5)]
        return [
            None
            if math.isnan(sum(items)) or len(items) == 1
            else tuple(sorted(range(len(items)), key=items.__getitem__, reverse=True)[:3])
            for items in requests
        ]
    if answer.kind == "classes":
        return [None if math.isnan(r[0]) else answer.names[r.index(max(r))] for r in rows]
    return [None if math.isnan(p) else "yes" if p >= 0.5 else "no" for (p,) in rows]


@pytest.mark.parametrize("answer", ANSWERS, ids=lambda answer: answer.kind)
@settings(max_examples=25, deadline=None)
@given(SEEDS, st.integers(1, 150), st.sampled_from([0.0, 0.125]))
def test_counts_equal_plain_loops(answer: Answer, seed: int, count: int, tolerance: float) -> None:
    random = np.random.default_rng(seed)
    before, after = random.integers(0, 9, (2, *answer.shape(count))) / 8
    is_same = random.random(count) < 0.4
    after[is_same] = before[is_same]
    before[random.random(count) < 0.05] = after[random.random(count) < 0.05] = np.nan
    cities = [("a", "b", None)[k] for k in random.integers(0, 3, count)]
    batch = build_batch(before, after, answers=[answer], fields={"city": cities}, request_rows=5)
    cuts = random.integers(0, count, 6).tolist()
    result = compare(batch, cuts, segments=["city"], tolerance=tolerance)

    assert result == approximately(compare(batch, segments=["city"], tolerance=tolerance))
    old, new = before.reshape(count, -1).tolist(), after.reshape(count, -1).tolist()
    gaps = [(math.isnan(a[0]), math.isnan(b[0])) for a, b in zip(old, new, strict=True)]
    sizes = {k: size for k in range(count) if (size := size_of(answer, old[k], new[k])) > tolerance}
    changed = [k for k in range(count) if k in sizes or sum(gaps[k]) == 1]
    assert (result["rows"], result["changed"]) == (count, len(changed))
    assert result["appeared"] == gaps.count((True, False))
    assert result["failed"] == gaps.count((False, True))
    assert result["unanswered"] == gaps.count((True, True))
    assert Counter({s["value"]: s["changed"] for s in result["segments"]}) == Counter(
        cities[k] or "(missing)" for k in changed
    )
    times = batch.log["at"].cast(pa.int64()).to_pylist()
    assert Counter({parse_time(p["start"]): p["changed"] for p in result["periods"]}) == Counter(
        times[k] - times[k] % result["period"] for k in changed
    )
    assert [row["request"] for row in result["largest"]] == [
        f"req{k // 5}/{k % 5}".removesuffix("/0")
        for k in sorted(sizes, key=lambda k: -sizes[k])[:10]
    ]
    assert bool(result["sizes"]) == bool(sizes)
    if summary := result["sizes"]:
        assert summary["mean"] == pytest.approx(sum(sizes.values()) / len(sizes))
        assert summary["up"] == (sum(new[k] > old[k] for k in sizes) if answer.is_single else None)
        for row in summary["bins"]:
            assert row["rows"] == sum(row["low"] <= s < (row["high"] or 0) for s in sizes.values())
    decisions = result["decisions"]
    assert bool(decisions) == (answer.kind in ("probability", "classes", "ranking", "retrieval"))
    if decisions:
        both = zip(decisions_of(answer, old), decisions_of(answer, new), strict=True)
        pairs = [pair for pair in both if None not in pair]
        moves = Counter(pair for pair in pairs if pair[0] != pair[1])
        assert (decisions["compared"], decisions["changed"]) == (len(pairs), moves.total())
        if decisions["unit"] == "row":
            assert {
                (t["before"], t["after"]): t["count"] for t in decisions["transitions"]
            } == moves


@pytest.mark.parametrize("answer", ANSWERS[:6], ids=lambda answer: answer.kind)
@settings(max_examples=10, deadline=None)
@given(SEEDS, st.sampled_from(["precision_2", "recall_3"]))
def test_metrics_equal_those_of_training(answer: Answer, seed: int, top_k: str) -> None:
    random, count = np.random.default_rng(seed), 200
    before, after = random.integers(1, 8, (2, *answer.shape(count))) / 8
    shape = answer.shape(count) if answer.kind == "values" else count
    label = (
        random.integers(-1, 3, count) if answer.kind == "classes" else random.integers(0, 2, shape)
    )
    labels = ["abc?"[k] for k in label] if answer.kind == "classes" else label.tolist()
    is_known, trained_on = random.random(count) < 0.8, random.random(count) < 0.2
    batch = build_batch(
        before,
        after,
        answers=[answer],
        fields={"user": np.arange(count) // 10, "side": np.arange(count) % 2},
        outcomes=[value if known else None for value, known in zip(labels, is_known, strict=True)],
        trained_on=trained_on,
        request_rows=5,
    )
    options: Any = {"entity_columns": ["user"], "segments": ["side"]}
    options["metric"] = top_k if answer.kind == "ranking" else ""
    result = compare(batch, random.integers(0, count, 6).tolist(), **options)

    assert result == approximately(compare(batch, **options))
    used, outcomes = is_known & ~trained_on, result["outcomes"]
    assert (outcomes["rows"], outcomes["trained_on"]) == (used.sum(), (is_known & trained_on).sum())

    def expected(metric: str, score: Any, mask: Any) -> Any:
        rows = Outcomes(label * 1.0, score, np.arange(count) // 5).take(mask)
        if metric == "precision":
            return rows.label[rows.score >= 0.5].mean()
        if metric == "recall":
            return (rows.score[rows.label == 1] >= 0.5).mean()
        return measure(metric, rows, answer)

    assert outcomes["metrics"]
    checks: Any = [(row, used) for row in outcomes["metrics"]]
    if answer.kind != "ranking":
        checks.append((result["segments"][1]["loss"], used & (np.arange(count) % 2 == 1)))
    for row, mask in checks:
        assert row["before"] == pytest.approx(expected(row["metric"], before, mask))
        assert row["after"] == pytest.approx(expected(row["metric"], after, mask))


@settings(max_examples=12, deadline=None)
@given(SEEDS, st.sampled_from([(0, 1), (40.7, 0.05), (-500, 100), (0, 1e9)]))
def test_ranges_have_exact_counts(seed: int, distribution: tuple[float, float]) -> None:
    random, count = np.random.default_rng(seed), 3_000
    values = random.normal(*distribution, count)
    values[random.integers(0, count, 5)] = np.nan, np.inf, -np.inf, -0.0, 0.0
    changed = random.random(count) < np.where(values > distribution[0], 0.6, 0.1)
    fields = {"x": values, "y": values, "name": values.astype(str)}
    batch = build_batch(np.zeros(count), changed, fields=fields, outcomes=changed)
    result = compare(batch, random.integers(0, count, 5).tolist(), segments=["x", "name"])

    assert result == approximately(compare(batch, segments=["x", "name"]))
    assert sum(segment["rows"] for segment in result["segments"]) == 2 * count
    ranges = [s for s in (*result["segments"], *result["hotspots"]) if s["column"] != "name"]
    assert len(ranges) >= 6
    for segment in ranges:
        match segment["value"].split():
            case "<", high:
                mask = values < float(high)
            case "≥", low:
                mask = values >= float(low)
            case low, "to", "<", high:
                mask = (values >= float(low)) & (values < float(high))
            case _:
                mask = np.isnan(values)
        assert (segment["rows"], segment["changed"]) == (mask.sum(), changed[mask].sum())


NUMBERS = st.sampled_from([None, 0.0, 1.0, math.nan])


@pytest.mark.parametrize(
    ("dtype", "values"),
    [
        (pa.float64(), NUMBERS),
        (pa.int64(), st.sampled_from([2**60, 2**60 + 1])),
        (pa.string(), st.sampled_from(["", "a"])),
        (pa.list_(pa.float64()), st.lists(NUMBERS, max_size=2)),
        (pa.map_(pa.string(), pa.float64()), st.dictionaries(st.sampled_from("ab"), NUMBERS)),
    ],
)
@settings(max_examples=40, deadline=None)
@given(data=st.data())
def test_features_differ_as_in_python(dtype: Any, values: Any, data: st.DataObject) -> None:
    pairs = data.draw(st.lists(st.tuples(st.none() | values, st.none() | values), min_size=2))
    before, after = (pa.chunked_array([list(side)], dtype)[1:] for side in zip(*pairs, strict=True))
    # In a list, NaN equals itself.
    assert differs(before, after).tolist() == [[old] != [new] for old, new in pairs[1:]]


def test_intervals_cover_the_truth_when_entities_repeat() -> None:
    random, false_alarms = np.random.default_rng(1), Counter[tuple[str, int]]()
    for _ in range(300):
        users = np.repeat(np.arange(120), random.geometric(0.1, 120))
        truth = random.normal(size=120)
        label = (random.random(120) < 1 / (1 + np.exp(-truth)))[users]
        # Both sides are equally good, and repeat their error for a user.
        before, after = (1 / (1 + np.exp(-truth - random.normal(size=(2, 120)))))[:, users]
        batch = build_batch(before, after, fields={"user": users}, outcomes=label)
        for keys in ([], ["user"]):
            for row in compare(batch, entity_columns=keys)["outcomes"]["metrics"]:
                false_alarms[row["metric"], len(keys)] += row["result"] != "unclear"
    for metric in ("auc", "logloss", "recall"):
        assert 5 <= false_alarms[metric, 1] <= 25  # 15 are expected
        assert false_alarms[metric, 0] > 100


def test_sampled_auc_is_close_and_independent_of_batches() -> None:
    random, count = np.random.default_rng(0), 60_000
    label, groups = (random.random(count) < 0.02) * 1.0, random.integers(0, 256, count)
    before = label + random.normal(size=count)
    after, results = before + np.linspace(0, 3, count), []  # the first rows are not typical
    for parts in (1, 17):
        auc = PairedAuc(1, capacity=3_000)
        for rows in np.array_split(np.arange(count), parts):
            auc.add(label[rows], before[rows], after[rows], [groups[rows]])
        results.append(auc.result([0]))
    assert results[0] == results[1]
    assert results[0] is not None
    assert results[0]["after"] == pytest.approx(scores.auc(label, after), abs=0.015)


def test_memory_does_not_grow_with_the_rows() -> None:
    random, count, sizes = np.random.default_rng(0), 10_000, []
    comparison = Comparison(ComparisonSettings(["user"], ["user", "x"]))
    tracemalloc.start()
    try:
        for step in range(30):
            before, after, x = random.random((3, count))
            fields = {"user": np.arange(count) + step * count}
            comparison.add(
                build_batch(before, after, fields=fields, features=[{"v:x": x}], outcomes=x > 0.5)
            )
            if step in (2, 29):
                gc.collect()
                sizes.append(tracemalloc.get_traced_memory()[0] + pa.total_allocated_bytes())
    finally:
        tracemalloc.stop()
    assert sizes[1] - sizes[0] < 27 * count  # less than a byte per row
