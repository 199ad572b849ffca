"""Generates a forecast's features: the latest known values, their means, and seasonal lags."""

from __future__ import annotations

import operator
from collections.abc import Iterator, Mapping, Sequence
from functools import reduce

import numpy as np

import tondo.features as f
from tondo.features.durations import DAY, Duration
from tondo.features.language.aggregations import Aggregation, EventCount
from tondo.features.language.expressions import Expr
from tondo.features.values.distinct import sorted_distinct
from tondo.features.values.windows import default_hop
from tondo.training.drafting.feature_names import (
    to_feature_name,
)
from tondo.training.drafting.features.horizons import DraftHorizon
from tondo.training.drafting.features.own_history import label_expressions
from tondo.training.drafting.features.views import (
    SERIES_VIEW,
    THIS_VIEW,
    FeatureEntry,
    View,
    age_in_days,
    default_window,
    window_suffix,
)
from tondo.training.drafting.profile.measures import (
    correlation,
    count_keys,
    has_last_row,
    is_numeric,
    is_unique,
    take_rows,
)
from tondo.training.drafting.profile.periods import (
    MEAN_MONTH,
    plausible_time_mask,
    time_span,
)
from tondo.training.drafting.profile.prior_events import PriorEvents
from tondo.training.drafting.steps.running import JoinKeys
from tondo.training.drafting.tables import DraftColumn, Ints
from tondo.training.drafting.target.main_table import MainTable
from tondo.training.writing.project_code import Statement
from tondo.training.writing.spellings import Spelling

_MAX_QUANTITIES, _SEASONAL_LAGS = 6, 4
_MAX_ROWS, _MAX_HOPS = 1_000, 120_000
"""The limits of ``events()`` and of ``ending=``."""
_MIN_PERSISTENCE = 0.7
_CHANGE_SUFFIX = "_minus_last"


def shared_values(main: MainTable, horizon: DraftHorizon) -> list[Statement]:
    """Returns the values that a forecast's features and its model share."""
    values = [
        Statement(horizon.definition, "HORIZON"),
        Statement(_is_known(main), "is_known", remark="planned rows are not history"),
    ]
    times = {"row_period": f.col(main.time), "forecast_period": f.forecast_time()}
    for name, time in times.items() if horizon.step else ():
        values.append(Statement(Spelling("period", [time], horizon.definition), name))
    return values


def _is_known(main: MainTable) -> Expr:
    return f.col(main.outcome.column.name).is_not_null()


def offset_feature(main: MainTable, horizon: DraftHorizon) -> str:
    """Returns the feature with the last known label, if a model should start from that."""
    table, label = main.table, main.outcome.column
    if main.outcome.answer != "value" or not has_last_row(table, main.series, main.time):
        return ""
    rows = _last_known_rows(main, horizon)
    is_close = correlation(take_rows(label, rows).floats, label.floats) > _MIN_PERSISTENCE
    return to_feature_name(f"{label.name}_last") if is_close else ""


def forecast_views(
    main: MainTable,
    horizon: DraftHorizon,
    quantities: Sequence[DraftColumn],
    offset: str,
    *,
    reads_labels: bool,
) -> list[View]:
    """Returns the view of a series' latest rows, and one with its values by period, for lags.

    With an ``offset``, earlier labels are differences from it, since a level may never recur.
    """
    table, times, label = main.table, main.table.columns[main.time], main.outcome.column
    seasons = _seasons(horizon.step, time_span(times))
    sizes = sorted({3, min(_MAX_ROWS // 4, seasons[0] if seasons else 7)})
    windows: dict[str, Duration | EventCount]
    windows = {f"_last_{size}": f.events(size) for size in [*sizes, 4 * sizes[-1]]}
    window = default_window(times, count_keys(table, main.series))
    is_ordered = has_last_row(table, main.series, main.time)
    if not is_ordered:
        windows = {window_suffix(window): window}
    has_gaps, is_known = _has_gaps(main, horizon), _is_known(main)
    features: list[FeatureEntry] = []
    if has_gaps:
        features.append((f"count{window_suffix(window)}", f.count().where(is_known).over(window)))
    labels, quantities = [label] if reads_labels else [], quantities[:_MAX_QUANTITIES]
    # The last values of several columns could come from different rows of the same time.
    lasts = [*labels, *(quantities if is_unique(table, [*main.series, main.time]) else ())]
    for column in lasts if is_ordered else ():
        features.append((f"{column.name}_last", f.last(f.col(column.name)).where(is_known)))
    suffix, shortest = next(iter(windows.items()))
    features += [
        (f"{c.name}_mean{suffix}", f.mean(f.col(c.name)).where(is_known).over(shortest))
        for c in quantities
    ]
    maps: list[FeatureEntry] = [("last_time", f.last(f.col(main.time)).where(is_known))]
    lookups: list[FeatureEntry] = []
    if len(horizon.definition.steps) > 1 or has_gaps:
        last_time = f.ref(f"{THIS_VIEW}:last_time")
        lookups.append(("days_since_last_row", age_in_days(last_time, f.forecast_time())))
    for text, value in label_expressions(main.outcome).items() if reads_labels else ():
        name = to_feature_name(text)
        mean = f.mean(value).where(is_known)
        levels = [(f"{name}_mean{n}", mean.over(w)) for n, w in windows.items()]
        features += _minus(levels, offset)
        number = value if is_numeric(label) else value.cast(int)
        lags = {steps: f"{name}_lag_{steps}" for steps in _choose_lags(horizon, seasons)}
        last = ""
        if is_ordered and is_numeric(label) and len(horizon.definition.steps) == 1:
            last = f"{name}_last"
            lags.pop(horizon.definition.steps[0], None)
        maps += [(each, _by_period(number, main.time, horizon, k)) for k, each in lags.items()]
        lookups += _lag_features(name, lags, horizon, seasons, last, offset)
    keys, reads = JoinKeys(main.series, main.series), [*labels, *quantities]
    views = [View(keys, table, main.time, features, reads)] if features else []
    if lookups:
        views.append(View(keys, table, main.time, maps, labels, read_by=lookups))
    return views


def _last_known_rows(main: MainTable, horizon: DraftHorizon) -> Ints:
    """Returns the newest row of its series that each row's longest forecast sees, or -1."""
    series, times = main.table.select(main.series), main.table.columns[main.time]
    made_at, steps = times.floats.copy(), horizon.definition.steps[-1]
    is_dated = plausible_time_mask(made_at)
    made_at[is_dated] = horizon.definition.made_at(made_at[is_dated].astype(np.int64), steps)
    return PriorEvents(series, made_at, series, times).latest()


def _has_gaps(main: MainTable, horizon: DraftHorizon) -> bool:
    """Checks whether the newest row that a forecast sees is older for some rows than for others."""
    times, rows = main.table.columns[main.time].floats, _last_known_rows(main, horizon)
    ages = (times - times[rows])[rows >= 0]
    return not horizon.step or len(sorted_distinct(np.rint(ages / horizon.step))) > 1


def _minus(levels: Sequence[FeatureEntry], offset: str) -> list[FeatureEntry]:
    """Subtracts the feature ``offset`` from each level, if there is one."""
    if not offset:
        return [*levels]
    return [(name + _CHANGE_SUFFIX, level - f.ref(offset)) for name, level in levels]


def _seasons(step: int, span: int) -> list[int]:
    """Returns the number of steps in each of a day, a week and a year that the data repeats."""
    year = 12 * MEAN_MONTH if step > 7 * DAY else 364 * DAY  # the same weekday
    longest = min(span / 2, _MAX_HOPS * default_hop(step) / (_SEASONAL_LAGS + 1))
    seasons = (DAY, 7 * DAY, year) if step >= DAY else (DAY, 7 * DAY)
    return [round(season / step) for season in seasons if step and 2 * step <= season <= longest]


def _cycle(newest: int, season: int) -> list[int]:
    """Returns the ages, in steps, of the latest known rows at the same point of a season."""
    return [(-(-newest // season) + number) * season for number in range(_SEASONAL_LAGS)]


def _choose_lags(horizon: DraftHorizon, seasons: Sequence[int]) -> list[int]:
    """Returns lags for the first and the last horizon. One that is not known yet is null."""
    lags: set[int] = set()
    for newest in {horizon.definition.steps[0], horizon.definition.steps[-1]}:
        lags |= {newest, newest + 1, newest + 2, *(_cycle(newest, each)[0] for each in seasons)}
        for cycle in (_cycle(newest, season) for season in seasons[:1]):
            lags |= {*cycle, cycle[0] + newest}
    return sorted(lags) if horizon.step else []


def _by_period(value: Expr, time: str, horizon: DraftHorizon, lag: int) -> Aggregation:
    """Returns the values by period, in a window that has the ``lag`` for every horizon."""
    steps, step = horizon.definition.steps, horizon.step
    margin = len(steps) // 10 + 2  # for the window's hops, and months of different lengths
    unit = DAY if step > DAY else step
    width = round((len(steps) + 2 * margin) * step / unit) * unit
    hop = default_hop(width)
    ending = max(0, (lag - steps[-1] - margin) * step // hop * hop)
    means = f.mean(value).by(horizon.definition.period(f.col(time)))
    return means.over(Duration(width), ending=Duration(ending) if ending else None)


def _lag_features(
    name: str,
    lags: Mapping[int, str],
    horizon: DraftHorizon,
    seasons: Sequence[int],
    last: str,
    offset: str,
) -> list[FeatureEntry]:
    """Returns the request's features that look up the ``lags``, which are named by their steps.

    The feature ``last``, if given, stands in for the newest lag.
    """
    period = horizon.definition.period
    levels = [
        (each, f.ref(f"{THIS_VIEW}:{each}").get(period(f.forecast_time()) - steps))
        for steps, each in lags.items()
    ]
    features = _minus(levels, offset and f"{SERIES_VIEW}:{offset}")
    if seasons:
        names = dict(zip(lags, (each for each, _ in features), strict=True))
        newest = horizon.definition.steps[-1]
        names |= {newest: f"{SERIES_VIEW}:{last}"} if last and not offset else {}
        features += _seasonal_features(name, newest, seasons[0], names)
    return features


def _seasonal_features(
    name: str, newest: int, season: int, lags: Mapping[int, str]
) -> Iterator[FeatureEntry]:
    """Combines the ``lags``, by their steps. With an offset, the newest may be zero, and absent."""
    references, cycle = {k: f.ref(n) for k, n in lags.items()}, _cycle(newest, season)
    if len(terms := [references[k] for k in cycle if k in references]) > 1:
        yield f"{name}_seasonal_sum", reduce(operator.add, terms)
    if cycle[0] in references:
        # The change over the same steps, one season earlier.
        yield f"{name}_seasonal_change", references[cycle[0]] - references[cycle[0] + newest]
    if newest in references:
        yield f"{name}_seasonal_guess", references[newest] + f.ref(f"{name}_seasonal_change")
