"""Statistical aggregations against pandas and textbook formulas, with their limits and errors."""

from __future__ import annotations

import random
from collections.abc import Callable
from dataclasses import replace
from decimal import Decimal
from types import SimpleNamespace
from typing import Any

import numpy as np
import pandas as pd
import pytest

import tondo.features as f
from tests.support.features import online_world
from tondo.app.governance.erasure.service.feature_values import cell_key_columns, view_key_features
from tondo.features.algebra.bytes import BinaryWriter
from tondo.features.algebra.decay import Decayed, weight_at
from tondo.features.algebra.ranking import Mode
from tondo.features.batch.bad_value_remarks import view_error_causes
from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.plan import ViewPlan
from tondo.features.definitions.serial import to_data
from tondo.features.durations import DAY, HOUR, SECOND
from tondo.features.online.memory import MemoryStore
from tondo.features.online.provenance import Version
from tondo.features.online.reader import FeatureReader
from tondo.features.online.view_ids import view_id

SCHEMA = {"k": str, "x": float, "n": int, "at": "time", "due": "time"}
SOURCE = f.Source("s", table="lake.s", event_time="at", schema=SCHEMA)
X, N, AT = f.col("x"), f.col("n"), f.col("at")
NOW = 20_000 * DAY + 12_345
WAIT = AT - f.col("due")


def view_of(feature: Any) -> f.FeatureView:
    """A view with one feature."""
    return f.FeatureView("v", entity=f.Entity("k", key="k"), source=SOURCE, features={"a": feature})


def compute(feature: Any, **columns: Any) -> Any:
    """The feature's value now. By default there is one event on each of the last days."""
    size = len(next(iter(columns.values())))
    columns.setdefault("at", [NOW - (size - index) * DAY for index in range(size)])
    return view_of(feature).test(pd.DataFrame({"k": "a", **columns}).to_dict("records"), NOW)["a"]


def test_statistics_match_pandas() -> None:
    """A slope against time is per day."""
    rng = np.random.default_rng(0)
    x, n = pd.Series(rng.gamma(2, 20, 50)), pd.Series(rng.integers(0, 9, 50))
    scores = (x - x.mean()) / x.std(ddof=0)
    for feature, expected in [
        (f.median(X).over(f.events(30)), x.tail(30).median()),
        (f.quantile(X, 0.9).over(f.events(30)), x.tail(30).quantile(0.9)),
        (f.quantile(N, 0.35), n.quantile(0.35)),
        (f.mode(N), n.mode()[0]),
        (f.slope(X, N), np.polyfit(n, x, 1)[0]),
        (f.slope(X, AT), np.polyfit(x.index, x, 1)[0]),
        (f.corr(X, N), x.corr(n)),
        (f.cov(X, N), x.cov(n)),
        (f.stddev(X, ddof=0), x.std(ddof=0)),
        (f.skew(X), (scores**3).mean()),
        (f.skew(X, bias=False), x.skew()),
        (f.kurtosis(X), (scores**4).mean() - 3),
        (f.kurtosis(X, bias=False), x.kurt()),
        (f.decayed_mean(X, f.days(7)), x.ewm(halflife=7).mean().iloc[-1]),
        (f.sum(N > 4), (n > 4).sum()),
        (f.last(N, k=4, distinct=True), [*n[::-1].unique()[:4]]),
    ]:
        assert compute(feature, x=x, n=n) == pytest.approx(expected, rel=1e-12), feature.kind


def test_quantiles_are_exact_up_to_100_values() -> None:
    """Above that they are rounded, but stay within the values."""
    assert compute(f.quantile(N, 0.75) - f.quantile(N, 0.25), n=[1011, 1012, 1014, 1018]) == 3.25
    latitudes = [40.71, 40.78, *[40.74] * 99]
    assert compute(f.median(X), x=latitudes[:100]) == 40.74
    assert compute(f.median(X), x=latitudes) == 40.71
    assert compute(f.median(X).over(f.events(200)), x=latitudes) == 40.74
    assert compute(f.median(X - 40.7) + 40.7, x=latitudes) == pytest.approx(40.74, abs=0.001)


def test_weights_are_powers_of_two() -> None:
    """The oracle shares ``weight_at`` with the engines."""
    for time in range(-1_009, 1_009, 3):
        factor, exponent = weight_at(time, 1_009)
        expected = float(2 ** (Decimal(time) / 1_009))
        assert factor * 2.0**exponent == pytest.approx(expected, rel=5e-16, abs=0)


def test_whole_half_lives_halve_exactly() -> None:
    """The rounding of the weights cancels out."""
    assert compute(f.decayed_sum(X, f.days(1)), x=[12.0, 10.0]) == 8.0
    assert compute(f.decayed_mean(X, f.hours(7)), x=[0.1] * 9) == 0.1


def test_decay_over_decades_is_small_and_accurate() -> None:
    """Fifty years with a half-life of three seconds."""
    rng, algebra = random.Random(0), Decayed("decayed_sum", 3 * SECOND)
    times = [NOW - 1 - rng.randrange(span) for span in [NOW, 900 * SECOND] * 300]
    values, partial, out = [rng.uniform(0, 1e4) for _ in times], algebra.empty(), BinaryWriter()
    for time, value in zip(times, values, strict=True):
        partial = algebra.add(partial, value, (time, time, None))
    algebra.write(partial, out)
    assert len(out.done()) < 100
    result = algebra.decay(algebra.finish(partial), NOW)
    weights = [0.5 ** ((NOW - time) / (3 * SECOND)) for time in times]
    assert result == pytest.approx(np.dot(values, weights), rel=1e-13)
    assert compute(f.decayed_sum(X, f.seconds(3)), x=values, at=times) == result


@pytest.mark.sampled
@pytest.mark.parametrize("excess", [0, 1])
def test_values_above_a_limit_are_errors(excess: int) -> None:
    """An error stays null after fill_null, and its cause names the limit."""
    reduction = f.count().by(N // 1).values().min() - 1
    for feature, limit in [(f.mode(N), 10_000), (reduction, 1_000)]:
        assert compute(feature.fill_null(7), n=range(limit + excess)) == (None if excess else 0)
        causes = view_error_causes(ViewPlan.from_view("v", view_of(feature), ("k",), ("a",)))
        assert f"more than {limit:,}" in str(causes["v:a"])
    state = Mode().result(Mode().merge({}, dict.fromkeys(range(10_000 + excess), 1)))[1]
    assert state == ("error" if excess else "value")


def test_groups_by_local_day_follow_daylight_saving_time() -> None:
    """The keys are times, which ``get`` finds."""
    times = pd.date_range("2023-11-04", periods=52, freq="h", tz="America/New_York")
    day = AT.in_zone("America/New_York").truncate("day")
    assert compute(f.count().by(day).values(), at=times) == [24, 25, 3]
    assert compute(f.count().by(day).get(f.last(day)), at=times) == 3


def test_sums_from_a_snapshot_keep_decaying() -> None:
    """The window stays where it was at the snapshot, but its events grow older."""
    total = f.decayed_sum(X, f.hours(1)).over(f.hours(2))
    view = replace(online_world.OTHER, features={"total": total, "twice": total * 2})
    world, snapshot, cut = online_world.World(), MemoryStore(), online_world.CUT
    version = Version(view_id(view), 1, cut, 1)
    snapshot.write_tail(version, online_world.cells([("a", 16.0, cut - HOUR)], view))
    snapshot.publish(version)
    world.store.silent = True
    world.clock.set(cut + 3 * HOUR)
    plan = f.resolve(f.Library.from_definitions([view]), "other:*")
    served = world.ask(
        FeatureReader(plan, world.store, cache_us=0, clock=world.clock, snapshot=snapshot)
    )
    assert (served.values, served.substitutes) == ([1.0, 2.0], ["snapshot"] * 2)


def test_erasure_finds_keys_in_modes_groups_and_windows_of_events() -> None:
    """Here ``n`` is the key of another entity."""
    lineage: Any = SimpleNamespace(table=lambda name: SimpleNamespace(erased=[("n",)]))
    for feature, is_stored, returned in [
        (f.mode(N), True, {"a": True}),
        (f.count().by(N.cast(str) + "/"), True, {"a": False}),
        (f.slope(X, N).over(f.events(5)), True, {}),
        (f.median(N), True, {}),
        (f.slope(X, N), False, {}),
    ]:
        assert bool(cell_key_columns(lineage, view_of(feature))) == is_stored
        assert view_key_features(lineage, view_of(feature)) == returned
    by_key = f.sum(X).by("n")
    for key in (by_key.keys()[0], by_key.arg_max(), by_key.arg_min()):
        assert view_key_features(lineage, view_of(key.cast(int)))["a"] is True


def test_results_keep_their_units() -> None:
    """The waits are one, two and three days, on consecutive days."""
    columns = {"due": [NOW - 4 * DAY] * 3, "n": [2, 4, 6]}
    for feature, expected in [
        (f.median(WAIT) / f.days(1), 2),
        (f.mode(WAIT) / f.days(1), 1),
        (f.decayed_sum(WAIT, f.days(1)) / f.days(1), 2.125),
        (f.slope(WAIT, N) / f.days(1), 0.5),
        (f.slope(WAIT, AT) / f.hours(1), 24),
        (f.cov(N, WAIT) / f.days(1), 2),
        (f.slope(N, WAIT) * f.days(1), 2),
        (f.slope(N, AT) * 7, 14),
        ((f.last(AT) + f.last(N) / f.slope(N, AT) * f.days(1) - f.last(AT)) / f.days(1), 3),
        (f.slope(N, AT) * (f.max(WAIT) / f.days(1)), 6),
        (f.slope(N, AT) * (f.max(WAIT) / 86_400), 6),
        (f.slope(N, AT) * (f.days(7) / f.days(1)), 14),
        (f.slope(WAIT, AT) * (f.max(WAIT) / f.days(1)) / f.hours(1), 72),
    ]:
        assert compute(feature, **columns) == pytest.approx(expected, rel=0.008)


@pytest.mark.parametrize(
    "feature",
    [f.quantile(X, 0), f.mode(N), f.slope(X, AT), f.stddev(X, ddof=0), f.decayed_sum(1, f.days(1))],
    ids=lambda feature: feature.kind,
)
def test_earlier_releases_cannot_misread_a_stored_definition(feature: f.Aggregation) -> None:
    """They know only the name ``aggregation``."""
    assert to_data(feature)["is"] == "extended_aggregation"
    assert from_data(to_data(feature)) == feature


@pytest.mark.parametrize(
    ("define", "message"),
    [
        (lambda: f.quantile(X, 90), "a number from 0 to 1"),
        (lambda: f.quantile(X, [0.5]), "a number from 0 to 1"),
        (lambda: f.median(AT), "does not support type time"),
        (lambda: f.slope(AT, X), "a time as its first input"),
        (lambda: f.slope(X, AT) * f.days(7), "is per day"),
        (lambda: f.hours(1) * (f.slope(X, AT).fill_null(0) * 2), "is per day"),
        (lambda: f.slope(X, AT) * f.max(WAIT), "is per day"),
        (lambda: f.last(X) / f.slope(X, AT) / f.days(1), "is per day"),
        (lambda: f.slope(WAIT, AT) * f.days(7) / f.hours(1), "is per day"),
        (lambda: f.slope(X, "at"), "not a string"),
        (lambda: f.cov(X, f.col("k")), "does not support type str"),
        (lambda: f.decayed_mean(X, 7), "is not a duration"),
        (lambda: f.decayed_mean(X, f.days(0)), "half_life"),
        (lambda: f.variance(X, ddof=2), "must be 0 or 1"),
        (lambda: f.last(X, distinct=True), "requires k"),
        (lambda: f.count().by(X / 2), "an expression of type float"),
        (lambda: f.count().by(f.query_time().hour()), "cannot be used inside"),
    ],
)
def test_mistakes_are_refused_when_defined(define: Callable[[], Any], message: str) -> None:
    """Each error says what is wrong."""
    with pytest.raises(f.DefinitionError, match=message):
        view_of(define())
