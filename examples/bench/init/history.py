"""Point-in-time features for the baselines, in plain pandas.

Every frame has its time in the column ``TIME``. Results have the index of ``rows``.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import pandas as pd

type Frame = Any
TIME, LABEL = "_time", "_label"
DAY = pd.Timedelta(days=1)


def parse_times(values: Any, **options: Any) -> Any:
    """Converts values to UTC times without a zone, in microseconds."""
    return pd.to_datetime(values, utc=True, **options).dt.tz_localize(None).dt.as_unit("us")


def latest(rows: Frame, events: Frame, by: Sequence[str], age: Any = None) -> Frame:
    """Returns each row's latest event that is at least ``age`` old, or else strictly earlier."""
    queries = rows[[*by]].assign(**{TIME: rows[TIME] if age is None else rows[TIME] - age})
    queries = queries.dropna().astype({TIME: events[TIME].dtype}).sort_values(TIME)
    events = events.dropna(subset=[*by, TIME]).sort_values(TIME, kind="stable")
    matches = pd.merge_asof(
        queries, events, on=TIME, by=[*by] or None, allow_exact_matches=age is not None
    )
    return matches.set_axis(queries.index).reindex(rows.index).drop(columns=[*by, TIME])


def label_history(rows: Frame, by: Sequence[str]) -> Frame:
    """Summarizes the strictly earlier labels of the same entity, in columns ``KEY_mean`` etc."""
    events = rows.dropna(subset=[LABEL, *by]).sort_values(TIME, kind="stable")
    labels = events.groupby([*by])[LABEL]
    count = labels.cumcount() + 1
    summary = events[[*by, TIME]].assign(
        count=count,
        mean=labels.cumsum() / count,
        last=events[LABEL],
        recent=labels.ewm(halflife=3).mean().droplevel(list(range(len(by)))),
        age=events[TIME],
    )
    features = latest(rows, summary, by)
    features["age"] = (rows[TIME] - features["age"]) / DAY
    return features.add_prefix(f"{'_'.join(by)}_")


def totals_before(rows: Frame, events: Frame, key: str, days: float = 0) -> Frame:
    """Sums the other columns of an entity's events before each row's time plus ``days``."""
    events = events.sort_values(TIME, kind="stable")
    sums = events.drop(columns=TIME).groupby(key).cumsum()
    shifted = rows[[key]].assign(**{TIME: rows[TIME] + days * DAY})
    return latest(shifted, events[[key, TIME]].join(sums), [key]).fillna(0)


def activity(rows: Frame, events: Frame, key: str, horizon_days: int) -> Frame:
    """Computes recency, frequency and totals from each entity's strictly earlier events."""
    total = totals_before(rows, events, key)
    windows = {"horizon": horizon_days} | {f"{days}d": days for days in (3, 14, 45, 90, 180)}
    sums = [
        (total - totals_before(rows, events, key, -days)).add_suffix(f"_{name}")
        for name, days in windows.items()
    ]
    times = events[[key, TIME]].drop_duplicates().sort_values(TIME)
    by_entity = times.groupby(key)[TIME]
    times = times.assign(last=times[TIME], second=by_entity.shift(), first=by_entity.cummin())
    ages = latest(rows, times, [key]).rsub(rows[TIME], axis=0) / DAY
    rates = total.div(ages["first"] + horizon_days, axis=0) * horizon_days
    return pd.concat([*sums, rates.add_suffix("_rate"), ages.add_prefix("days_since_")], axis=1)


def lags(rows: Frame, by: Sequence[str], ahead: Any, seasons: Sequence[Any]) -> Frame:
    """Computes the lags of a series and of its other columns, from rows at least ``ahead`` old.

    ``seasonal`` is the value one of the first season ago, and no season may be less than ``ahead``.
    """
    known = rows.dropna(subset=LABEL).sort_values(TIME, kind="stable")
    labels = known[LABEL].groupby([known[key] for key in by] or (lambda _: 0))
    recent = known.rename(columns={LABEL: "last"}).assign(
        **{f"lag_{steps}": labels.shift(steps) for steps in (1, 2)},
        **{
            f"mean_{steps}": labels.rolling(steps, min_periods=1)
            .mean()
            .droplevel(list(range(len(by) or 1)))
            for steps in (3, 7, 12, 28)
        },
    )
    features = latest(rows, recent, by, ahead)
    values = known[[*by, TIME, LABEL]]
    for number, season in enumerate(seasons):
        name = f"seasonal{number or ''}"
        past = pd.concat([latest(rows, values, by, season * n) for n in (1, 2, 3, 4)], axis=1)
        features[name], features[f"{name}_median"] = past.iloc[:, 0], past.median(axis=1)
        season_ago = rows.assign(**{TIME: rows[TIME] - season})
        change = features["last"] - latest(season_ago, values, by, ahead)[LABEL]
        features[f"{name}_change"], features[f"{name}_shifted"] = change, features[name] + change
    for name in ("lag_1", "mean_7", "mean_28", "seasonal", "seasonal_median"):
        features[f"{name}_minus_last"] = features[name] - features["last"]
    return features


def calendar(rows: Frame) -> Frame:
    """Returns the parts of each row's time. The day of the year is omitted unless it recurs."""
    times = rows[TIME]
    parts = pd.DataFrame({"_hour": times.dt.hour, "_weekday": times.dt.weekday})
    return parts.assign(_day=times.dt.dayofyear) if times.max() - times.min() > 365 * DAY else parts
