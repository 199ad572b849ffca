"""Collects a published project's features, each with the values that pandas computes for it.

Every table and spine has a column ``time``. Times are whole seconds and the hop is one second, so
windows have exactly the length that they have in pandas.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any

import numpy as np
import pandas as pd
import pyarrow as pa

import tondo.features as f
from tondo.features.values.dtypes import from_arrow

START = pd.Timestamp("2024-01-01", tz="UTC")
DAY = pd.Timedelta(days=1)


@dataclass(frozen=True)
class Expectation:
    """The values of one variant of a numbered feature, for each row of the spine."""

    number: int
    ref: str
    values: list[Any]
    tolerance: float


class Project:
    """A project's sources, views and spine."""

    def __init__(self, spine: pd.DataFrame) -> None:
        self.spine = spine.sort_values("time", kind="stable", ignore_index=True)
        self.rows = [*self.spine.itertuples()]
        self.frames: dict[f.Source, pd.DataFrame] = {}
        self.expectations: list[Expectation] = []
        self.members: list[View] = []
        self._request_features: dict[str, f.Expr] = {}

    def source(self, name: str, frame: pd.DataFrame, **options: Any) -> f.Source:
        """Defines a source with the rows and column types of a frame."""
        schema = _schema(frame)
        source = f.Source(name, table=f"lake.{name}", event_time="time", schema=schema, **options)
        self.frames[source] = frame.sort_values("time", kind="stable")
        return source

    def view(self, name: str, source: f.Source, *keys: str, **options: Any) -> View:
        """Starts a feature view whose entity has these keys."""
        self.members.append(View(self, name, source, keys, **options))
        return self.members[-1]

    def on_request(self, number: int, name: str, feature: Any, expected: Callable) -> None:
        """Adds a feature to the request view, and calls ``expected(row)`` for each row."""
        self._request_features[name] = feature
        values = [expected(row) for row in self.rows]
        self.expectations.append(Expectation(number, f"request:{name}", values, 1e-9))

    def plan(self) -> f.ServicePlan:
        """Returns a service with all features."""
        members = [member for view in self.members for member in view.service_members()]
        if self._request_features:
            fields = _schema(self.spine.drop(columns="time"))
            members.append(f.RequestView("request", fields, self._request_features))
        service = f.FeatureService("everything", members)
        return f.resolve(f.Library.from_definitions([service]), service)


class View:
    """A feature view that is defined one feature at a time.

    Args:
        lookup: The ``key`` of ``as_()``, if the request does not have the entity's key.
        matches: With ``lookup``, ``matches(events, row)`` selects the same events in pandas.
        options: Passed to ``FeatureView``. A computed ``key`` is an integer.
    """

    def __init__(
        self,
        project: Project,
        name: str,
        source: f.Source,
        keys: tuple[str, ...],
        lookup: dict[str, Any] | None = None,
        matches: Callable | None = None,
        **options: Any,
    ) -> None:
        types = tuple(source.columns.get(key, int) for key in keys)
        entity = f.Entity(name, key=keys, type=types)
        options = {"hop": f.seconds(1), **options}
        self._define = partial(f.FeatureView, name, entity=entity, source=source, **options)
        self._project, self._role = project, f"same_{name}" if lookup else name
        self.features: dict[str, Any] = {}
        self.roles = {self._role: lookup}
        self._histories = []
        for row in project.rows:
            events = project.frames[source]
            events = events[events.time < row.time]
            if matches:
                events = events[matches(events, row)]
            else:
                for key in keys:
                    events = events[events[key] == getattr(row, key)]
            self._histories.append(events.assign(ago=row.time - events.time, now=row.time))

    def past(self, row: Any) -> pd.DataFrame:
        """Returns the entity's events before a row, oldest first, with ``ago`` and ``now``."""
        return self._histories[row.Index]

    def add(
        self, number: int, name: str, feature: Any, expected: Callable, tolerance: float = 1e-9
    ) -> None:
        """Adds a feature, and calls ``expected(past)`` or ``expected(past, row)`` for each row."""
        assert name not in self.features
        self.features[name], arity = feature, expected.__code__.co_argcount
        values = [expected(*(self.past(row), row)[:arity]) for row in self._project.rows]
        ref = f"{self._role}:{name}"
        self._project.expectations.append(Expectation(number, ref, values, tolerance))

    def add_latest(self, number: int, *columns: str, ttl: str | None = None) -> None:
        """Adds ``last(col(…))`` under the name of each column. ``ttl`` repeats that of the view."""
        for column in columns:
            self.add(
                number,
                column,
                f.last(f.col(column)),
                lambda past: latest((within(past, ttl) if ttl else past)[column]),
            )

    def definition(self) -> f.FeatureView:
        """Returns the view with the features so far."""
        return self._define(features=self.features)

    def service_members(self) -> list[Any]:
        """Returns the view in each of its roles."""
        view = self.definition()
        return [view.as_(role, key=key) if key else view for role, key in self.roles.items()]


class Random:
    """Generates tables with seeded random values."""

    def __init__(self, seed: int) -> None:
        self.rng = np.random.default_rng(seed)

    def events(self, size: int, days: float, **columns: Any) -> pd.DataFrame:
        """Returns rows at different times in the first ``days``, oldest first."""
        seconds = np.sort(self.rng.choice(int(days * 86_400), size, replace=False))
        return self.table(START + pd.to_timedelta(seconds, unit="s"), **columns)

    def requests(self, times: list[str], per_time: int = 4, **columns: Any) -> pd.DataFrame:
        """Returns a few rows at each of these times."""
        return self.table(pd.to_datetime(times, utc=True).repeat(per_time), **columns)

    def table(self, times: Any, **columns: Any) -> pd.DataFrame:
        """Returns a row for each time. A column is a list of choices, or a (low, high) range."""
        frame = pd.DataFrame({"time": pd.DatetimeIndex(times).as_unit("us")})
        for name, values in columns.items():
            if isinstance(values, tuple):
                frame[name] = self.rng.uniform(*values, len(frame)).round(2)
            else:
                frame[name] = [values[i] for i in self.rng.integers(len(values), size=len(frame))]
        return frame


def _schema(frame: pd.DataFrame) -> dict[str, Any]:
    schema = pa.Schema.from_pandas(frame, preserve_index=False)
    return {field.name: from_arrow(field.type) for field in schema}


def within(past: pd.DataFrame, length: Any, ending: Any = "0s") -> pd.DataFrame:
    """Returns the events of a window such as ``"7D"``."""
    end = pd.Timedelta(ending)
    return past[(past.ago > end) & (past.ago <= end + pd.Timedelta(length))]


def latest(values: pd.Series) -> Any:
    """Returns the last value that is not missing, or a missing value that supports arithmetic."""
    values = values.dropna()
    return values.iloc[-1] if len(values) else pd.NaT if values.dtype.kind in "mM" else np.nan


def total(values: pd.Series) -> Any:
    """Returns the sum, which is missing without values, as in SQL."""
    return values.sum(min_count=1)


def ratio(numerator: Any, denominator: Any) -> Any:
    """Returns the quotient, which is missing for a denominator of zero."""
    return numerator / denominator if denominator else np.nan


def distance_km(lat1: Any, lon1: Any, lat2: Any, lon2: Any) -> Any:
    """Returns the great-circle distance, from the chord between the points."""

    def to_vector(lat: Any, lon: Any) -> Any:
        lat, lon = np.radians(lat), np.radians(lon)
        return np.array([np.cos(lat) * np.cos(lon), np.cos(lat) * np.sin(lon), np.sin(lat)])

    chord = np.linalg.norm(to_vector(lat1, lon1) - to_vector(lat2, lon2), axis=0)
    return 2 * 6371.0088 * np.arcsin(chord / 2)
