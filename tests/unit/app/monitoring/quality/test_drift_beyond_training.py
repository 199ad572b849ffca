"""Drift reports values and categories that training never had, and raises no false alarms."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any

import numpy as np
import orjson
import pyarrow as pa
import pytest

from tests.support.training.learnable_flights import (
    flights_frame,
    flights_model,
    flights_plan,
    write_flights,
)
from tests.support.training.trained import trained
from tondo.app.api.console.drift_table import drift_table
from tondo.app.catalog.specs import MonitorSpec
from tondo.app.monitoring.quality.commands import _format_column
from tondo.app.monitoring.quality.service.drift import DriftResult, compare_counts, compare_rows
from tondo.app.monitoring.quality.service.input_ledger import InputHistograms
from tondo.app.monitoring.quality.service.segments import segment_histograms
from tondo.features import col
from tondo.serving.monitoring.drift import DriftPolicy, FeatureDrift, check
from tondo.serving.monitoring.input_counts import (
    _float32_edges,
    histogram_from_counts,
    reference_histogram,
    select_monitored_columns,
)
from tondo.training.dataset import TrainingFrame
from tondo.training.package import Package
from tondo.training.package.answer import PROBABILITY
from tondo.training.package.baseline import (
    Baseline,
    bins_of,
    parse_baseline,
    text_bins,
    text_codes,
    with_codes,
)
from tondo.training.package.columns import OTHER_CATEGORY, MatrixColumn, frequent_strings
from tondo.training.package.samples import to_serving_rows

Draw = Callable[[np.random.Generator, int], Any]
SPEC = MonitorSpec(family="flights.arrival_delay")


def sometimes(share: float, draw: Draw, otherwise: Draw) -> Draw:
    """Draws a share of the values from one distribution, and the rest from another."""
    return lambda r, n: np.where(r.random(n) < share, draw(r, n), otherwise(r, n))


def always(value: float) -> Draw:
    """A constant."""
    return lambda r, n: np.full(n, value)


def uniform(low: float, high: float) -> Draw:
    """A uniform distribution."""
    return lambda r, n: r.uniform(low, high, n)


def one_of(*values: float) -> Draw:
    """Equally frequent values."""
    return lambda r, n: r.choice(np.array(values, np.float64), n)


def compared(training: Any, window: Any, policy: DriftPolicy | None = None) -> FeatureDrift:
    """The report on one column of numbers or texts."""
    if training.dtype.kind == "U":
        old, new = pa.chunked_array([training]), pa.chunked_array([window])
        categories = frequent_strings(old, 100)
        bins, window = text_bins(old, categories), text_codes(new, categories)
    else:
        bins = with_codes(bins_of(training), training)
    reference = reference_histogram(bins)
    return check({"x": reference}, {"x": reference.count(window)}, policy).features[0]


CHANGES = {
    "a rare amount in cents": [sometimes(0.04, uniform(u, 9 * u), always(0)) for u in (1, 100)],
    "a rare amount as a share": [sometimes(0.1, uniform(u, 9 * u), always(0)) for u in (9, 0.1)],
    "another top value": [sometimes(0.4, always(top), uniform(0, 9)) for top in (10, 11)],
    "another constant": [always(7), always(8)],
    "a constant zero that varies": [always(0), sometimes(0.05, uniform(0, 1e-3), always(0))],
    "a flag that was never set": [always(0), sometimes(0.05, always(1), always(0))],
    "a flag that was mostly set": [sometimes(p, always(1), always(0)) for p in (0.95, 0.5)],
    "a sentinel": [uniform(0, 90), sometimes(0.03, always(-999), uniform(0, 90))],
    "infinity": [uniform(0, 1), sometimes(0.03, always(np.inf), uniform(0, 1))],
    "refunds among skewed amounts": [
        lambda r, n: r.lognormal(2, 2, n),
        lambda r, n: r.lognormal(2, 2, n) * r.choice([1, -1], n, p=[0.97, 0.03]),
    ],
    "values between the rest and an outlier": [
        lambda r, n: np.append(r.uniform(10, 20, n - 2), [-1e5, 1e6]),
        sometimes(0.03, always(300), uniform(10, 20)),
    ],
    "large numbers that lie close together": [
        uniform(4e9, 4e9 + 30),
        sometimes(0.03, always(4e9 + 40), uniform(4e9, 4e9 + 30)),
    ],
    "a new status code": [
        one_of(200, 404, 500),
        sometimes(0.03, always(403), one_of(200, 404, 500)),
    ],
    "the next store": [one_of(*range(60)), sometimes(0.03, always(60), one_of(*range(60)))],
    "a large constant": [always(4e9), always(4e9 + 1)],
    "one new text among many rare ones": [
        lambda r, n: r.zipf(1.15, n).astype(str),
        sometimes(0.03, lambda r, n: np.full(n, "web"), lambda r, n: r.zipf(1.15, n).astype(str)),
    ],
    "a column with few values": [sometimes(0.1, uniform(0, u), always(np.nan)) for u in (1, 1.2)],
}


@pytest.mark.parametrize("change", CHANGES)
def test_a_change_that_deciles_hide_is_found(change: str) -> None:
    """The same distribution again is no drift."""
    random, (before, after) = np.random.default_rng(2), CHANGES[change]
    training = before(random, 3_000)
    assert compared(training, after(random, 3_000)).drifted
    assert not compared(training, before(random, 3_000)).drifted


STEADY: dict[str, Draw] = {
    "normal": lambda r, n: r.normal(size=n),
    "heavy tails": lambda r, n: r.standard_cauchy(n),
    "counts": lambda r, n: r.poisson(0.2, n).astype(float),
    "codes": one_of(*range(0, 90, 5)),
    "rare codes": lambda r, n: 10.0 * r.geometric(0.3, n),
    "mostly zero": sometimes(0.03, lambda r, n: r.lognormal(0, 2, n), always(0)),
    "rare flag": sometimes(0.002, always(0), always(1)),
    "mostly missing": sometimes(0.1, lambda r, n: r.lognormal(0, 2, n), always(np.nan)),
    "rare outliers": sometimes(0.003, uniform(1e3, 1e6), uniform(0, 1)),
    "mostly unknown texts": lambda r, n: r.zipf(1.1, n).astype(str),
    "long tail of texts": lambda r, n: r.zipf(1.5, n).astype(str),
    "more texts than categories": lambda r, n: r.integers(0, 150, n).astype(str),
}


@pytest.mark.thorough
@pytest.mark.parametrize("name", STEADY)
def test_the_training_distribution_raises_few_alarms(name: str) -> None:
    """At most 1% of the reports, whether the training set or the window is larger."""
    random, draw = np.random.default_rng(3), STEADY[name]
    sizes = [(200, 5_000), (5_000, 100), (1_000, 1_000), (300, 300)] * 300
    alarms = sum(compared(draw(random, n), draw(random, m)).drifted for n, m in sizes)
    assert alarms <= 0.01 * len(sizes)


@pytest.fixture(scope="module")
def package(tmp_path_factory: pytest.TempPathFactory) -> Package:
    """A model that reads numbers and a text."""
    folder = tmp_path_factory.mktemp("beyond")
    frame = TrainingFrame(flights_plan(), (write_flights(folder / "frame.parquet"),), {})
    return trained(folder, frame, flights_model(rounds=5)).package


def changed_rows() -> pa.Table:
    """Flights of which some go to a new airport, some to none, and some a hundred times as far."""
    rows = flights_frame(1_000, seed=1).to_pydict()
    rows["leg__dest"][:130] = ["SFO"] * 100 + [None] * 30
    rows["leg__distance"][:50] = [250_000.0] * 50
    return pa.table(rows)


def test_new_categories_are_not_missing_values(package: Package) -> None:
    """The report, its alert and the console all say what is new."""
    result = DriftResult(
        "m", SPEC.family, 1, (0, 1), 1_000, compare_rows(package, changed_rows(), SPEC)
    )
    columns = {each["column"]: each for each in result.data()["columns"]}
    assert (columns["leg__dest"]["missing"], columns["leg__dest"]["outside"]) == (0.03, 100 / 970)
    assert sorted(result.data()["drifted"]) == ["leg__dest", "leg__distance"]
    assert "leg__dest has 10.3% new categories" in result.text
    assert "leg__distance has 5% beyond the training range" in result.text
    first = drift_table([result.data()], "")["rows"][:2]
    assert all(row["drifted"] and row["strength"] > 1 for row in first)


def test_rare_categories_of_training_are_expected() -> None:
    """The model does not know them either, so a large share of new ones need not be drift."""
    random, draw = np.random.default_rng(5), STEADY["mostly unknown texts"]
    training = draw(random, 20_000)
    steady = compared(training, draw(random, 20_000))
    assert steady.outside == pytest.approx(steady.outside_expected, abs=0.02)
    assert steady.outside_expected > 0.5
    assert not steady.drifted
    changed = compared(training, np.char.add("new ", draw(random, 20_000)))
    assert changed.novelty == f"100% new categories ({steady.outside_expected:.0%} expected)"


def test_a_column_without_values_has_no_psi(package: Package) -> None:
    """The result can be shown, both before and after it is stored as JSON."""
    rows = flights_frame(1_000, seed=1)
    index = rows.schema.get_field_index("leg__distance")
    rows = rows.set_column(index, "leg__distance", pa.nulls(1_000, pa.float64()))
    result = DriftResult("m", SPEC.family, 1, (0, 1), 1_000, compare_rows(package, rows, SPEC))
    (column,) = [each for each in result.data()["columns"] if each["column"] == "leg__distance"]
    assert column["psiThreshold"] == np.inf
    for shown in (column, orjson.loads(orjson.dumps(column))):
        assert _format_column(shown)[2:6] == ["yes", "-", "-", "100.00%"]


def test_segments_have_ranges_of_their_own(package: Package) -> None:
    """They come from the training rows of each."""
    spec = MonitorSpec(family=SPEC.family, segment="origin")
    report = compare_rows(package, changed_rows(), spec, flights_frame())
    assert len([each for each in report.drifted if each.feature == "leg__dest"]) == 4


def test_replicas_count_the_same(package: Package) -> None:
    """Although the model reads an unknown text as a missing one, with the same answer."""
    rows, manifest, runtime = changed_rows(), package.manifest, package.open_runtime()
    matrix = package.prepare(to_serving_rows(package.plan, rows))
    scores = runtime.predict(matrix)
    assert scores.tolist() == runtime.predict(package.prepare_table(rows)).tolist()
    watched = select_monitored_columns(manifest.columns, package.baseline(), manifest.answer)
    seen = InputHistograms(
        0, 1, dict(zip(watched.edges, watched.counts(matrix, scores), strict=True))
    )
    assert seen.rows == 1_000
    counted, read = compare_counts(package, seen, SPEC), compare_rows(package, rows, SPEC)
    assert counted is not None
    assert counted.features == tuple(replace(each, commonest=None) for each in read.features)


@pytest.mark.parametrize(("value", "is_counted"), [(0.1, True), (5e6 + 2, True), (4e9, False)])
def test_replicas_only_count_what_float32_can_show(value: float, is_counted: bool) -> None:
    """A monitor reads the other columns from the log, where they are exact."""
    edges = _float32_edges({"x": bins_of([value] * 50)})
    assert ("x" in edges) == is_counted
    assert all(low < np.float32(value) <= high for low, high in edges.values())


def test_the_category_for_other_texts_is_no_known_one() -> None:
    """Imported models have it last."""
    texts = pa.chunked_array([["a", "b", None, "c"]])
    np.testing.assert_array_equal(text_codes(texts, ("a", "b", OTHER_CATEGORY)), [0, 1, np.nan, 2])
    assert text_bins(texts, ("a", "b", OTHER_CATEGORY)).limits == (-0.5, 1.5)


def test_baselines_with_and_without_limits_are_read() -> None:
    """Earlier releases wrote none, and their reports then claim nothing about the range."""
    baseline = Baseline({"x": bins_of([-1e308, 1e308, np.inf])}, {"": bins_of([0.2, 0.4])})
    assert parse_baseline(orjson.loads(orjson.dumps(baseline.data()))) == baseline
    stored = {"edges": [0.0], "counts": [500, 500], "missing": 0}
    old = reference_histogram(parse_baseline({"features": {}, "score": stored}).scores[""])
    (column,) = check({"x": old}, {"x": old.count(np.array([-1e9, 1e9] * 100))}).features
    assert (column.outside, column.drifted) == (None, False)
    assert replace(column, psi=1.0).drifted


def test_replicas_count_new_codes() -> None:
    """As the rows of the log do, and after the baseline was stored."""
    random = np.random.default_rng(0)
    stores = one_of(3, 17, 40)(random, 900)
    stored = Baseline({"store": with_codes(bins_of(stores), stores)}, {"": bins_of([0.2, 0.4])})
    baseline = parse_baseline(orjson.loads(orjson.dumps(stored.data())))
    window = np.array([3, 17, 40, 18, 18, 17.5, -9, 99, np.nan])
    watched = select_monitored_columns([MatrixColumn("store", col("store"))], baseline, PROBABILITY)
    counts = watched.counts(window[:, None].astype(np.float32), np.zeros(len(window)))
    reference = reference_histogram(baseline.features["store"])
    counted = histogram_from_counts(reference, counts[0].tolist())
    assert (counted.outside, counted.missing) == (5, 1)
    assert counted == reference.count(window)
    assert counted.beyond == 2


def test_a_fraction_between_whole_floats_is_new():
    """Such as half a star, or a mean that fills the gaps."""
    stars = np.random.default_rng(0).integers(1, 6, 2_000).astype(float)
    reference = reference_histogram(with_codes(bins_of(stars), stars, is_float=True))
    stars[::20] = 2.5
    (column,) = check({"x": reference}, {"x": reference.count(stars)}).features
    assert (column.outside, column.drifted) == (0.05, True)


def test_a_count_that_changes_daily_has_no_codes() -> None:
    """It has few values too, but new ones are normal."""
    daily = np.repeat(np.random.default_rng(0).integers(200, 400, 60), 100).astype(float)
    assert not with_codes(bins_of(daily), daily).codes


@pytest.mark.parametrize("extreme", [-9999.0, 999_999.0])
def test_rare_whole_numbers_do_not_hide_values_beyond_the_range(extreme: float) -> None:
    """Delays in minutes have a long tail of values that training saw only once."""
    random = np.random.default_rng(0)
    training, window = (random.lognormal(2.5, 1.2, n).round() for n in (3_000, 20_000))
    assert not compared(training, window).drifted
    window[:500] = extreme
    report = compared(training, window)
    assert report.has_codes
    assert report.outside < report.outside_threshold
    assert "beyond the training range" in report.novelty


def test_segments_see_a_new_code_within_the_range() -> None:
    """Store 25 opens in one region."""
    learned = pa.table({"region": ["n", "s"] * 900, "store": [10, 20, 40] * 600})
    recent = pa.table({"region": ["n", "s"] * 100, "store": [25, 20] * 10 + [10] * 180})
    _, windows = segment_histograms(learned, recent, "region", {"store": None}, ["store"])
    new = {name: each["store"].outside for name, each in windows.items()}
    assert new == {"region=n": 10, "region=s": 0}
