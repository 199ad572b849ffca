"""Generates a forecast's features: the latest known values, their means, and seasonal lags."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from tondo.app.starter.service.draft.features.horizons import Horizon
from tondo.app.starter.service.draft.features.own_history import label_expressions
from tondo.app.starter.service.draft.features.views import (
    FeatureEntry,
    View,
    default_window,
    render_window,
)
from tondo.app.starter.service.draft.profile.measures import (
    count_groups,
    has_last_row,
    is_numeric,
    key_codes,
)
from tondo.app.starter.service.draft.profile.periods import MEAN_MONTH, time_span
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


def forecast_view(
    main: MainTable, horizon: Horizon, quantities: Sequence[DraftColumn], *, reads_labels: bool
) -> View:
    """Returns the view of a series' own past."""
    table, times, label = main.table, main.table.columns[main.time], main.outcome.column
    seasons = _seasons(horizon.step, time_span(times))
    sizes = sorted({3, min(_MAX_ROWS // 4, seasons[0] if seasons else 7)})
    windows = {f"_last_{size}": f".over(f.events({size}))" for size in [*sizes, 4 * sizes[-1]]}
    suffix, over = render_window(default_window(times, count_groups(key_codes(table, main.series))))
    is_ordered = has_last_row(table, main.series, main.time)
    if not is_ordered:
        windows = {suffix: over}
    features = [(f"count{suffix}", f"f.count(){over}")]
    reads = [*([label] if reads_labels else []), *quantities[:_MAX_QUANTITIES]]
    for column in reads if is_ordered else ():
        features.append((f"{column.name}_last", f"f.last({render_column(column.name)})"))
    first_suffix, first_over = next(iter(windows.items()))
    for column in quantities[:_MAX_QUANTITIES]:
        features.append(
            (
                f"{column.name}_mean{first_suffix}",
                f"f.mean({render_column(column.name)}){first_over}",
            )
        )
    for name, value in label_expressions(main.outcome).items() if reads_labels else ():
        features += [
            (f"{name}_mean{each}", f"f.mean({value}){window}") for each, window in windows.items()
        ]
        if horizon.step:
            features += _lag_features(
                to_feature_name(name),
                value,
                horizon,
                seasons,
                has_last=is_ordered and is_numeric(label),
            )
    return View(JoinKeys(main.series, main.series), table, main.time, features, reads)


def _seasons(step: int, span: int) -> list[int]:
    """Returns the number of steps in each of a day, a week and a year that the data repeats."""
    year = 12 * MEAN_MONTH if step > 7 * DAY else 364 * DAY  # the same weekday
    longest = min(span / 2, _MAX_HOPS * default_hop(step) / (_SEASONAL_LAGS + 1))
    seasons = (DAY, 7 * DAY, year) if step >= DAY else (DAY, 7 * DAY)
    return [round(season / step) for season in seasons if step and 2 * step <= season <= longest]


def _lag_features(
    name: str, value: str, horizon: Horizon, seasons: Sequence[int], *, has_last: bool
) -> Iterator[FeatureEntry]:
    """Yields the values at fixed numbers of steps before the predicted row."""
    newest, step = horizon.steps, horizon.step
    width = round(step / DAY) * DAY if step > DAY else step
    hop = default_hop(width)
    latest = [-(-newest // season) * season for season in seasons]
    cycle = [latest[0] + number * seasons[0] for number in range(_SEASONAL_LAGS)] if seasons else []

    def lagged(steps: int) -> str:
        return (
            f'f.ref("{name}_last")'
            if steps == newest and has_last
            else f'f.ref("{name}_lag_{steps}")'
        )

    for steps in sorted(
        {newest + 1, newest + 2, *latest, *cycle, *(each + newest for each in cycle[:1])}
        - ({newest} if has_last else set())
    ):
        # The window is centered on the row, so months of different lengths do not move it out.
        ending = max(0, round((steps * step - step / 2 - horizon.lag) / hop) * hop)
        window = ", ".join(
            [render_duration(width), *([f"ending={render_duration(ending)}"] if ending else [])]
        )
        yield f"{name}_lag_{steps}", f"f.mean({value}).over({window})"
    if has_last:
        yield f"{name}_change", f"{lagged(newest)} - {lagged(newest + 1)}"
    if cycle:
        yield f"{name}_seasonal_sum", " + ".join(map(lagged, cycle))
    if cycle and has_last:
        # The latest value, plus the change over the same steps one season earlier.
        yield (
            f"{name}_seasonal_guess",
            f"{lagged(newest)} + {lagged(cycle[0])} - {lagged(cycle[0] + newest)}",
        )
