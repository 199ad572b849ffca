"""Generates a forecast's features: the latest known values, their means, and seasonal lags."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from tondo.app.starter.service.draft.features.calendar import calendar_features
from tondo.app.starter.service.draft.features.horizons import Horizon
from tondo.app.starter.service.draft.features.own_history import label_expressions
from tondo.app.starter.service.draft.features.views import (
    FeatureEntry,
    View,
    default_window,
    render_window,
)
from tondo.app.starter.service.draft.profile.measures import (
    correlation,
    count_groups,
    has_last_row,
    is_numeric,
    is_unique,
    key_codes,
    take_rows,
)
from tondo.app.starter.service.draft.profile.periods import MEAN_MONTH, time_span
from tondo.app.starter.service.draft.profile.prior_events import PriorEvents
from tondo.app.starter.service.draft.source_text import (
    render_column,
    render_duration,
    to_feature_name,
)
from tondo.app.starter.service.draft.steps.running import JoinKeys
from tondo.app.starter.service.draft.tables import DraftColumn
from tondo.app.starter.service.draft.target.main_table import MainTable
from tondo.features.durations import DAY
from tondo.features.values.windows import default_hop

_MAX_QUANTITIES, _SEASONAL_LAGS = 6, 4
_MAX_ROWS, _MAX_HOPS = 1_000, 120_000
"""The limits of ``events()`` and of ``ending=``."""
_MIN_PERSISTENCE = 0.7
_CHANGE_SUFFIX = "_minus_last"
BEFORE_LAST = '''
def before_last(value: f.Expr, rows: int) -> f.Expr:
    """The value so many rows before a series' last known row."""
    oldest = f.first(value).over(f.events(rows + 1))
    return f.when(f.count() > rows).then(oldest).otherwise(None)
'''


def offset_feature(main: MainTable, horizon: Horizon) -> str:
    """Returns the feature with the last known label, if a model should start from that."""
    table, label, times = main.table, main.outcome.column, main.table.columns[main.time]
    if main.outcome.answer != "value" or not has_last_row(table, main.series, main.time):
        return ""
    series = table.select(main.series)
    rows = PriorEvents(series, times.floats - horizon.lag, series, times).latest()
    is_close = correlation(take_rows(label, rows).floats, label.floats) > _MIN_PERSISTENCE
    return to_feature_name(f"{label.name}_last") if is_close else ""


def forecast_view(
    main: MainTable,
    horizon: Horizon,
    quantities: Sequence[DraftColumn],
    offset: str,
    *,
    reads_labels: bool,
) -> View:
    """Returns the view of a series' own past.

    With an ``offset``, earlier labels are differences from it, since a level may never recur.
    """
    table, times, label = main.table, main.table.columns[main.time], main.outcome.column
    seasons = _seasons(horizon.step, time_span(times))
    sizes = sorted({3, min(_MAX_ROWS // 4, seasons[0] if seasons else 7)})
    windows = {f"_last_{size}": f".over(f.events({size}))" for size in [*sizes, 4 * sizes[-1]]}
    suffix, over = render_window(default_window(times, count_groups(key_codes(table, main.series))))
    is_ordered = has_last_row(table, main.series, main.time)
    if not is_ordered:
        windows = {suffix: over}
    has_last = is_ordered and reads_labels and is_numeric(label)
    # Without gaps, the count would be constant.
    features = [] if has_last and horizon.counts_rows else [(f"count{suffix}", f"f.count(){over}")]
    labels, quantities = [label] if reads_labels else [], quantities[:_MAX_QUANTITIES]
    # The last values of several columns could come from different rows of the same time.
    lasts = [*labels, *(quantities if is_unique(table, [*main.series, main.time]) else ())]
    for column in lasts if is_ordered else ():
        features.append((f"{column.name}_last", f"f.last({render_column(column.name)})"))
    suffix, over = next(iter(windows.items()))
    features += [
        (f"{c.name}_mean{suffix}", f"f.mean({render_column(c.name)}){over}") for c in quantities
    ]
    for text, value in label_expressions(main.outcome).items() if reads_labels else ():
        name, lags = to_feature_name(text), _choose_lags(horizon, seasons)
        number = value if is_numeric(label) else f"({value}).cast(int)"
        levels = [(f"{name}_mean{n}", f"f.mean({value}){each}") for n, each in windows.items()]
        references = {steps: f"{name}_lag_{steps}" for steps in lags}
        if has_last:
            references[horizon.steps] = f"{name}_last"
        levels += [
            (references[steps], _render_lag(number, horizon, steps))
            for steps in lags
            if steps != horizon.steps or not has_last
        ]
        if offset:
            levels = [(n + _CHANGE_SUFFIX, f'{code} - f.ref("{offset}")') for n, code in levels]
            references = {k: n + _CHANGE_SUFFIX for k, n in references.items() if n != offset}
        features += levels
        if seasons and _cycle(horizon.steps, seasons[0])[0] + horizon.steps in lags:
            features += _seasonal_features(name, horizon.steps, seasons[0], references)
    # query_time() would be the predicted time in training, but the request's time in serving.
    calendar = calendar_features(table, main.time, f"f.last({render_column(main.time)})")
    features += [(f"last_{part}", code) for part, code in calendar.items()]
    keys = JoinKeys(main.series, main.series)
    return View(keys, table, main.time, features, [*labels, *quantities])


def _seasons(step: int, span: int) -> list[int]:
    """Returns the number of steps in each of a day, a week and a year that the data repeats."""
    year = 12 * MEAN_MONTH if step > 7 * DAY else 364 * DAY  # the same weekday
    longest = min(span / 2, _MAX_HOPS * default_hop(step) / (_SEASONAL_LAGS + 1))
    seasons = (DAY, 7 * DAY, year) if step >= DAY else (DAY, 7 * DAY)
    return [round(season / step) for season in seasons if step and 2 * step <= season <= longest]


def _cycle(newest: int, season: int) -> list[int]:
    """Returns the ages, in steps, of the latest known rows at the same point of a season."""
    return [(-(-newest // season) + number) * season for number in range(_SEASONAL_LAGS)]


def _choose_lags(horizon: Horizon, seasons: Sequence[int]) -> list[int]:
    newest = horizon.steps
    lags = {newest, newest + 1, newest + 2, *(_cycle(newest, each)[0] for each in seasons)}
    for cycle in (_cycle(newest, season) for season in seasons[:1]):
        lags |= {*cycle, cycle[0] + newest}
    fitting = (k for k in lags if k - newest < _MAX_ROWS or not horizon.counts_rows)
    return sorted(fitting) if horizon.step else []


def _render_lag(value: str, horizon: Horizon, steps: int) -> str:
    """Returns the value in the row that is so many steps before the predicted one."""
    if horizon.counts_rows:
        return f"before_last({value}, {steps - horizon.steps})"
    step = horizon.step
    width = round(step / DAY) * DAY if step > DAY else step
    hop = default_hop(width)
    # The window is centered on the row, so months of different lengths do not move it out.
    ending = max(0, round((steps * step - step / 2 - horizon.lag) / hop) * hop)
    window = render_duration(width) + (f", ending={render_duration(ending)}" if ending else "")
    return f"f.mean({value}).over({window})"


def _seasonal_features(
    name: str, newest: int, season: int, lags: Mapping[int, str]
) -> Iterator[FeatureEntry]:
    """Combines the ``lags``, by their steps. With an offset, the newest is zero and not listed."""
    references, cycle = {k: f'f.ref("{n}")' for k, n in lags.items()}, _cycle(newest, season)
    if len(terms := [references[k] for k in cycle if k in references]) > 1:
        yield f"{name}_seasonal_sum", " + ".join(terms)
    if cycle[0] in references:
        # The change over the same steps, one season earlier.
        yield f"{name}_seasonal_change", f"{references[cycle[0]]} - {references[cycle[0] + newest]}"
    if newest in references:
        yield f"{name}_seasonal_guess", f'{references[newest]} + f.ref("{name}_seasonal_change")'
