"""Decides how to learn a column: from which inputs, whose history, and which other tables."""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.errors import BadInput
from tondo.app.projects.draft.outcomes import Outcome, outcome_of
from tondo.app.projects.draft.tables import SERIES, Column, Table
from tondo.features.durations import DAY, HOUR
from tondo.features.naming import did_you_mean
from tondo.training.leaks import is_named_like_an_id, leak
from tondo.training.package.arrays import Floats

_WINDOWS = (90 * DAY, 30 * DAY, 7 * DAY, DAY, HOUR)
_NEAR = 60 * DAY
"""Times of one event are this close; others, such as a date of birth, describe the entity."""
_SAMPLE = 50_000
_MOST_NUMBERS, _MOST_HISTORIES = 3, 3
_FEWEST_EVENTS = 2
"""Events that an entity must have on average for its history to say something."""
_ENOUGH, _TOGETHER = 10, 0.9
"""The rows without an outcome from which something follows, and the share that has to agree."""
_SAME = 0.5
"""The share of keys that another table must have to belong to them."""
_MOST_TOGETHER, _APART, _KNOWN = 6, 0.95, 0.98
"""The most columns that together identify rows, the share of rows that they tell apart, and the
share in which each of them is known."""


@dataclass(frozen=True, slots=True)
class History:
    """What happened to an entity before: events of a table, in a window (µs)."""

    keys: tuple[str, ...]
    table: Table
    time: str
    window: int
    numbers: Sequence[str]


@dataclass(frozen=True, slots=True)
class Facts:
    """What another table says about an entity; ``column`` is the key in the table to learn from."""

    key: str
    column: str
    table: Table
    time: str
    features: Sequence[str]


@dataclass(frozen=True, slots=True)
class Choices:
    """How to learn an outcome from tables.

    ``inputs`` are columns of the same row that requests have to bring. ``time`` is when a row's
    event happens; "" if the table has none. ``by`` are columns that tell rows apart. ``ahead`` is
    how long before that the features must be known (µs). ``left_out`` says which columns the model
    does not read, and why.
    """

    main: Table
    outcome: Outcome
    time: str
    inputs: Sequence[str]
    by: Sequence[str]
    ahead: int
    histories: Sequence[History] = ()
    facts: Sequence[Facts] = ()
    left_out: Mapping[str, str] = field(default_factory=dict)


def choose(tables: Sequence[Table], predict: str, ahead: int = 0, time: str = "") -> Choices:
    """Decides from the data alone.

    ``predict`` is a column, or ``table.column``; ``time`` overrides the time of its table's events.
    Raises BadInput with the columns or tables to choose from.
    """
    main, column = _found(tables, predict)
    outcome = outcome_of(column)
    time = time or _time_of(main)
    if ahead and not time:
        raise BadInput(
            f"{main.name} has no time, so nothing can be predicted ahead", "Leave out --ahead."
        )
    if ahead and main.columns[time].is_unique:
        main = main.as_one_series()
    left_out = dict(_left_out(main, outcome, time, has_same_row=not ahead))
    rest = [name for name in main.columns if name not in {column.name, time, *left_out}]
    others = [table for table in tables if table.name != main.name]
    facts = [each for table in others for each in _facts(main, rest, table)]
    histories = [*_own_histories(main, outcome, time, rest, ahead)] if time else []
    if time:
        histories += [each for table in others for each in _histories(main, rest, table)]
    keys = {key for each in histories for key in each.keys} | {each.column for each in facts}
    inputs = [] if ahead else [name for name in rest if name not in keys]
    if not (inputs or keys):
        raise BadInput(
            f"{main.name} has no column from which {column.name!r} could be learned",
            "Add tables with --data, or name another column.",
        )
    by = _telling(main, column)
    return Choices(main, outcome, time, inputs, by, ahead, histories, facts, left_out)


def _found(tables: Sequence[Table], predict: str) -> tuple[Table, Column]:
    place, _, name = predict.rpartition(".")
    there = [t for t in tables if name in t.columns and place in ("", t.name)]
    if len(there) > 1:
        names = " or ".join(f"{table.name}.{name}" for table in there)
        raise BadInput(f"{name!r} is in several tables", f"Write --predict {names}.")
    if not there:
        known = [column for table in tables for column in table.columns]
        raise BadInput(f"there is no column {predict!r}", did_you_mean(name, known, "columns"))
    return there[0], there[0].columns[name]


def _time_of(table: Table) -> str:
    """The time at which a row's event happens: the first of those that are close to the last."""
    times = {
        n: c for n, c in table.columns.items() if c.dtype == "time" and c.known == table.rows > 0
    }
    if not times:
        return ""
    middle = {name: float(np.median(column.times)) for name, column in times.items()}
    last = max(middle.values())
    return min((name for name in times if last - middle[name] < _NEAR), key=lambda n: middle[n])


def _left_out(
    table: Table, outcome: Outcome, time: str, *, has_same_row: bool
) -> Iterator[tuple[str, str]]:
    """The columns that a request would not have, or that say nothing, with the reasons.

    ``has_same_row`` says that the model reads values of the row that it predicts.
    """
    known = ~np.isnan(outcome.numbers()[:, 0])
    rows = np.flatnonzero(known)[:: max(1, int(known.sum()) // _SAMPLE)]
    outcomes = outcome.numbers()[rows]
    for name, column in table.columns.items():
        if name in (outcome.column.name, time):
            continue
        is_id = column.is_unique and _is_id(column)
        if has_same_row and (why := leak(name, _numbers(column)[rows], outcomes, is_id=is_id)):
            yield name, f"{why}: is it known in advance?"
        elif has_same_row and _comes_with(column, outcome.column):
            yield name, f"it is only filled in when {outcome.column.name} is"
        elif time and column.dtype == "time" and _is_later(column, table.columns[time]):
            yield name, f"it is later than {time}"
        elif column.distinct < 2 and name != SERIES:
            yield name, "it has the same value in all rows"
        elif is_id or (column.dtype == "str" and column.distinct > column.known // 2):
            yield name, "it is unique in nearly every row"


def _is_id(column: Column) -> bool:
    """Whether a unique column names the rows: a text, a number that says so, or 1, 2, 3, …"""
    if column.dtype != "int":
        return column.dtype == "str"
    ends = pc.min_max(column.values).as_py()
    is_count = ends["max"] - ends["min"] == column.distinct - 1
    return is_count or is_named_like_an_id(column.name)


def _comes_with(column: Column, outcome: Column) -> bool:
    """Whether a column is missing where the outcome is, and almost nowhere else."""
    unknown = np.asarray(outcome.values.is_null())
    missing = np.asarray(column.values.is_null())
    if unknown.sum() < _ENOUGH or unknown.all():
        return False
    return bool(missing[unknown].mean() > _TOGETHER and missing[~unknown].mean() < 1 - _TOGETHER)


def _numbers(column: Column) -> Floats:
    """The values as numbers; texts are their places by frequency."""
    values = column.values
    if column.dtype == "str":
        values = values.dictionary_encode().indices
    elif column.dtype.startswith("list"):
        values = pc.list_value_length(values)
    elif column.dtype == "time":
        values = values.cast(pa.int64())
    return np.asarray(values.cast(pa.float64()).to_numpy(zero_copy_only=False))


def _is_later(column: Column, time: Column) -> bool:
    later = pc.greater_equal(column.values, time.values)
    return bool(pc.mean(later.cast(pa.int8())).as_py() > 0.5)


def _own_histories(
    main: Table, outcome: Outcome, time: str, columns: Sequence[str], ahead: int
) -> Iterator[History]:
    """What happened before to whatever several rows of the table are about."""
    if ahead:
        keys = [_series(main, columns, time)]
    else:
        about = [name for name in columns if _is_about(main.columns[name])]
        about.sort(key=lambda name: -main.columns[name].distinct)
        keys = [(name,) for name in about[:_MOST_HISTORIES]]
    used = {name for names in keys for name in names}
    numbers = [n for n in columns if n not in used and _is_number(main.columns[n])]
    if ahead and outcome.answer == "value":  # the past of the outcome itself
        numbers = [outcome.column.name, *numbers]
    for names in keys:
        entities = pa.table({name: main.columns[name].values for name in names})
        window = _window(main.columns[time], _distinct(entities))
        yield History(names, main, time, window, numbers[:_MOST_NUMBERS])


def _is_about(column: Column) -> bool:
    """Whether a column says what a row is about, such as a customer."""
    repeats = 1 < column.distinct <= column.known / _FEWEST_EVENTS
    return column.is_key and repeats and is_named_like_an_id(column.name)


def _series(table: Table, columns: Sequence[str], time: str) -> tuple[str, ...]:
    """The fewest columns that have one row at a time for each of their values."""
    if SERIES in columns:
        return (SERIES,)
    keys = [
        name for name in columns if table.columns[name].is_key and table.columns[name].distinct > 1
    ]
    keys.sort(key=lambda name: (not is_named_like_an_id(name), table.columns[name].dtype != "str"))
    for count in (1, 2, 3):
        for names in itertools.combinations(keys, count):
            rows = pa.table({name: table.columns[name].values for name in (*names, time)})
            if _distinct(rows) > _APART * table.rows:
                return names
    raise BadInput(
        f"{table.name} has several rows at one {time}, and no columns that tell their series apart",
        "Leave out --ahead.",
    )


def _distinct(rows: pa.Table) -> int:
    return int(rows.group_by(rows.column_names).aggregate([]).num_rows)


def _is_number(column: Column) -> bool:
    return column.dtype in ("int", "float")


def _window(times: Column, entities: int) -> int:
    """The shortest window in which an entity has a few events, but at most a sixth of the time."""
    span = int(times.times.max() - times.times.min())
    usual = 5 * span * entities // max(1, len(times.times))
    fitting = [window for window in _WINDOWS if window <= max(HOUR, span // 6)]
    return min((w for w in fitting if w >= usual), default=fitting[0])


def _facts(main: Table, columns: Sequence[str], other: Table) -> Iterator[Facts]:
    """What another table with one row for each key says about it."""
    for column, key in _shared(main, columns, other):
        if other.columns[key].is_unique:
            time = _time_of(other)
            features = [
                n for n, c in other.columns.items() if n not in (key, time) and c.distinct > 1
            ]
            if features:
                yield Facts(key, column, other, time, features)
            return


def _histories(main: Table, columns: Sequence[str], other: Table) -> Iterator[History]:
    """What another table with several rows for each key has counted until then."""
    time = _time_of(other)
    for column, key in _shared(main, columns, other):
        if time and column == key and not other.columns[key].is_unique:
            numbers = [
                n for n, c in other.columns.items() if c.dtype in ("int", "float") and n != key
            ]
            window = _window(other.columns[time], other.columns[key].distinct)
            yield History((key,), other, time, window, numbers[:_MOST_NUMBERS])
            return


def _shared(main: Table, columns: Sequence[str], other: Table) -> Iterator[tuple[str, str]]:
    """Pairs of columns with the same keys, by their names and values."""
    singular = other.name.removesuffix("s")
    for column in columns:
        for key in other.columns:
            mine, theirs = main.columns[column], other.columns[key]
            if column != key and column != f"{singular}_{key}":
                continue
            if mine.is_key and mine.dtype == theirs.dtype and mine.distinct > 1:
                both = pc.is_in(mine.values.unique().drop_null(), value_set=theirs.values.unique())
                if pc.mean(both.cast(pa.int8())).as_py() >= _SAME:
                    yield column, key


def _telling(table: Table, outcome: Column) -> list[str]:
    """The fewest columns that tell most rows apart; rows that lack one of them are not learned."""
    known = [each for each in table.columns.values() if each.known > _KNOWN * table.rows]
    usable = [each for each in known if each is not outcome and not each.dtype.startswith("list")]
    usable.sort(key=lambda column: (-column.distinct, not column.is_key))
    chosen = list[Column]()
    for column in usable[:_MOST_TOGETHER]:
        chosen.append(column)
        rows = pa.table({each.name: each.values for each in chosen})
        if _distinct(rows) > _APART * table.rows:
            break
    return [each.name for each in chosen]
