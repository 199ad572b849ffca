"""Defines the prediction tasks and their baseline features."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd

from tondo.examples.bench.init import history
from tondo.examples.bench.init.history import LABEL, TIME, Frame, parse_times
from tondo.examples.bench.init.wheels import Wheels

Tables = Mapping[str, Frame]
PART = "_part"
"""The column that says whether a row is for ``train``, ``validate`` or ``test``."""

_MINIMUM_MATCHED = 0.98


class DifferentRowsError(Exception):
    """A project trains on other rows or labels than the problem has."""


@dataclass(frozen=True, slots=True)
class Examples:
    """A project's rows, in its order: their original columns, and the baseline's features."""

    rows: Frame
    features: Frame


@dataclass(frozen=True, slots=True, kw_only=True)
class Column:
    """Predicts a column of the first table.

    Attributes:
        positive: The value that counts as 1, if the label has two classes.
        time: The time column, or a function that computes the times from the rows.
        join: Returns the first table with columns of the others.
        entities: The keys whose strictly earlier labels are features.
        unused: Columns that the baseline skips, besides the leaks.
    """

    label: str
    positive: object = None
    time: str | Callable[[Frame], Any] | None = None
    join: Callable[[Tables], Frame] | None = None
    entities: Sequence[str] = ()
    unused: Sequence[str] = ()

    @property
    def is_binary(self) -> bool:
        """Whether the label has two classes."""
        return self.positive is not None

    def read_rows(self, tables: Tables) -> Frame:
        """Returns all rows, with ``LABEL`` and ``TIME`` instead of the columns that they copy."""
        rows = self.join(tables) if self.join else next(iter(tables.values())).copy()
        labels = rows.pop(self.label)
        if self.is_binary:
            labels = labels.eq(self.positive).where(labels.notna())
        rows[LABEL] = labels.astype(float)
        if self.time:
            times = rows.pop(self.time) if isinstance(self.time, str) else self.time(rows)
            rows[TIME] = parse_times(times)
        return rows

    def build_features(self, rows: Frame, leaks: Sequence[str]) -> Frame:
        """Returns the baseline's features of all rows."""
        parts = [rows.drop(columns=[LABEL, TIME, *leaks, *self.unused], errors="ignore")]
        parts += [history.calendar(rows)] if self.time else []
        parts += [history.label_history(rows, key.split(",")) for key in self.entities]
        return pd.concat(parts, axis=1)

    def examples(self, tables: Tables, spine: Frame, leaks: Sequence[str]) -> Examples:
        """Finds the rows of a project's spine. Raises DifferentRowsError."""
        rows = self.read_rows(tables)
        # Either class may be the project's positive one.
        spines = [spine, spine.assign(**{LABEL: 1 - spine[LABEL]})] if self.is_binary else [spine]
        index = max((match_rows(each, rows) for each in spines), key=len)
        _require_most(len(index) / len(spine))
        return Examples(
            rows=rows.loc[index].set_axis(index.index).assign(**{PART: spine[PART]}),
            features=self.build_features(rows, leaks).loc[index].set_axis(index.index),
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class Forecast(Column):
    """Predicts a series from the rows that are at least ``ahead`` old.

    Attributes:
        entities: The columns that identify a series.
    """

    ahead: Any
    seasons: Sequence[Any]

    def build_features(self, rows: Frame, leaks: Sequence[str]) -> Frame:
        series = rows.drop(columns=[*self.unused])
        lags = history.lags(series, self.entities, self.ahead, self.seasons)
        return pd.concat([rows[[*self.entities]], history.calendar(rows), lags], axis=1)


@dataclass(frozen=True, slots=True, kw_only=True)
class NextEvents:
    """Predicts an entity's events in the next ``days``, from the first table.

    Attributes:
        label: ``churn``, ``event``, ``count`` or ``amount``, which is the sum of that column.
    """

    label: str
    key: str
    time: str
    days: int
    amount: str | None = None

    @property
    def is_binary(self) -> bool:
        """Whether the label has two classes."""
        return self.label in ("churn", "event")

    def read_events(self, tables: Tables) -> Frame:
        """Returns the key and time of each event, and the quantities to sum."""
        table = next(iter(tables.values())).dropna(subset=self.key)
        events = pd.DataFrame(
            {
                self.key: _comparable(table[self.key]),
                TIME: parse_times(table[self.time]),
                "count": 1,
            }
        ).sort_values(TIME, kind="stable")
        events["visits"] = (~events.duplicated()).astype(int)
        return events.assign(amount=table[self.amount]) if self.amount else events

    def compute_labels(self, rows: Frame, events: Frame) -> Any:
        """Computes the label from the events at or after each row's time."""
        before, after = (history.totals_before(rows, events, self.key, n) for n in (0, self.days))
        sums = after - before
        labels = {"churn": sums["count"] == 0, "event": sums["count"] > 0, **sums}
        return labels[self.label].astype(float)

    def examples(self, tables: Tables, spine: Frame, leaks: Sequence[str]) -> Examples:
        """Uses the entities and times of a project's spine. Raises DifferentRowsError."""
        keys = [name for name in spine if simplify(name) == simplify(self.key)]
        if not keys:
            raise DifferentRowsError(f"the entity is not {self.key}")
        events = self.read_events(tables)
        rows = spine[[TIME, LABEL, PART]].assign(**{self.key: _comparable(spine[keys[0]])})
        _require_most(np.isclose(self.compute_labels(rows, events), rows[LABEL], atol=0.01).mean())
        return Examples(rows, history.activity(rows, events, self.key, self.days))


@dataclass(frozen=True, slots=True, kw_only=True)
class Problem:
    """A public prediction problem, as a user would give it to ``tondo init``.

    Attributes:
        credit: Who published the data, and the package that bundles it.
        load: Returns the tables by file name, the main table first.
        options: The options of the first try.
        answer: One more option, for a second try.
        leaks: Columns whose value is not known yet when a row is predicted.
        naive: The baseline's feature that is the naive rule. By default, it is a constant.
    """

    name: str
    kind: str
    credit: str
    load: Callable[[Wheels], Tables]
    options: str
    task: Column | NextEvents
    answer: str = ""
    leaks: Sequence[str] = ()
    naive: str = ""
    set_aside: bool = False

    @property
    def needs_time_split(self) -> bool:
        """Whether the test rows must be later than the training rows."""
        return self.task.time is not None

    def write_files(self, cache: Path) -> list[Path]:
        """Writes the CSV files unless they are cached, and returns their paths."""
        folder = cache / "data" / self.name
        listing = folder.with_suffix(".txt")
        if not (listing.exists() and folder.exists()):
            folder.mkdir(parents=True, exist_ok=True)
            tables = self.load(Wheels(cache / "wheels"))
            for name, table in tables.items():
                table.to_csv(folder / f"{name}.csv", index=False, float_format="%.12g")
            listing.write_text("\n".join([self.credit, *tables]))
        return [folder / f"{name}.csv" for name in listing.read_text().splitlines()[1:]]

    def read_tables(self, cache: Path) -> Tables:
        """Reads the same files as ``init``."""
        return {
            path.stem: pd.read_csv(path, keep_default_na=False, na_values=[""], low_memory=False)
            for path in self.write_files(cache)
        }


def simplify(name: str) -> str:
    """Reduces a column name to what ``init`` keeps of it when it renames the column."""
    return name if name in (TIME, LABEL) else re.sub("[^a-z0-9]", "", name.lower())


def match_rows(spine: Frame, rows: Frame) -> Any:
    """Maps the index of a spine to that of the original rows, skipping rows without a match.

    A spine has no row numbers, so this compares the label and all columns that both have, except
    those that the project has converted. Equal rows are matched in order.
    """
    names = {simplify(name): name for name in rows}
    left, right = pd.DataFrame(index=spine.index), pd.DataFrame(index=rows.index)
    for name in spine:
        if simplify(name) in names:
            ours, theirs = _comparable(rows[names[simplify(name)]]), _comparable(spine[name])
            if name == LABEL or theirs.isin(set(ours)).mean() > 0.995:
                left[name], right[name] = theirs, ours
    left, right = (
        side.assign(_copy=side.groupby([*side]).cumcount()).reset_index(names=name)
        for side, name in ((left, "_spine"), (right, "_row"))
    )
    return left.merge(right).set_index("_spine")["_row"]


def _comparable(values: Any) -> Any:
    """Formats values so that equal ones have the same text, whichever type they were read as."""
    texts = values.astype(object).where(values.notna(), "").astype(str).str.strip().str.lower()
    numbers = pd.to_numeric(texts, errors="coerce")
    return texts.where(numbers.isna(), numbers.map("{:.12g}".format))


def _require_most(share: float) -> None:
    if share < _MINIMUM_MATCHED:
        raise DifferentRowsError(f"only {share:.0%} of the rows have the problem's label")
