"""Decides when an incremental run is compared with a recomputation from all history."""

from __future__ import annotations

import math
from collections.abc import Iterator
from dataclasses import replace

from tondo.features.definitions.derivations import Select
from tondo.features.derived.connection import quote
from tondo.features.derived.leaks.profile import Profile
from tondo.features.derived.leaks.replay import Replay
from tondo.features.derived.leaks.tables import Database, fetch_value, input_view, open_tables
from tondo.features.derived.recomputation import History, RowFiles
from tondo.features.durations import DAY
from tondo.features.values.time_ranges import Ranges, widen

CHEAP_SQL_ROWS = 1_000_000
_CHEAP_FUNCTION_ROWS = 20_000  # a function may run a model on each row
_CHEAP_RATIO = 4
_GROWTH = 1.1
_PERIOD = 30 * DAY
_BASELINE = 7 * DAY
_UNUSUAL_RATIO = 4
_SCANNED_KEYS = 3


def needs_all_history(replay: Replay, history: History, lookback: int) -> bool:
    """Whether recomputing the whole table is cheap, is due, or is called for by the new rows."""
    run, profile = replay.run, replay.profile
    rows = history.input_rows
    if external := [files for files in history.inputs.values() if files.source.at is not None]:
        rows += replay.read(_count_rows, external)
    limit = CHEAP_SQL_ROWS if isinstance(run.source.derived, Select) else _CHEAP_FUNCTION_ROWS
    return (
        rows <= max(limit, _CHEAP_RATIO * sum(each.rows for each in profile.inputs.values()))
        # With geometric steps, the total cost is proportional to the rows that were added.
        or _size_step(history.input_rows) > _size_step(history.previous_input_rows)
        or run.now // _PERIOD > history.previous_time // _PERIOD
        or replay.read(_has_unusual_rows, history, run.output, run.ranges, profile, lookback)
    )


def _size_step(rows: int) -> int:
    return int(math.log(rows + 1, _GROWTH))


def _count_rows(tables: list[RowFiles]) -> int:
    inputs = {str(index): files for index, files in enumerate(tables)}
    with open_tables(inputs) as db:
        return sum(fetch_value(db, f"SELECT count(*) FROM {input_view(name)}") for name in inputs)


def _has_unusual_rows(
    history: History, output: RowFiles, ranges: Ranges, profile: Profile, lookback: int
) -> bool:
    """Whether nulls, or keys that also occur far away, are much more common than on nearby days."""
    nearby = widen(ranges, _BASELINE)
    stored = replace(history.stored, ranges=nearby)
    with open_tables(history.inputs, output=output, previous=stored) as db:
        rows = "SELECT *, true AS __is_new FROM output UNION ALL SELECT *, false FROM previous"
        if _is_unusual(db, rows, [f"{quote(name)} IS NULL" for name in output.source.columns]):
            return True
        for keys in _key_queries(history, profile):
            rows = f"""WITH recent AS (FROM ({keys}) WHERE {_is_within(nearby)})
                SELECT *, {_is_within(ranges)} AS __is_new FROM recent JOIN (
                    SELECT key, min(__event) AS earliest, max(__event) AS latest
                    FROM ({keys}) SEMI JOIN recent USING (key) GROUP BY 1) USING (key)"""
            signs = [f"__event - earliest > {lookback}", f"latest - __event > {lookback}"]
            if _is_unusual(db, rows, signs):
                return True
    return False


def _key_queries(history: History, profile: Profile) -> Iterator[str]:
    """Yields a query for the values and times of each likely key, in all inputs that have it."""
    inputs: dict[tuple[str, str], list[str]] = {}
    for name, files in history.inputs.items():
        for column in () if files.source.has_facts else profile.inputs[name].distinct:
            inputs.setdefault((column, files.source.columns[column]), []).append(name)
    ranked = sorted(
        (len(names) == 1, -max(profile.inputs[n].distinct[column] for n in names), column, names)
        for (column, _), names in inputs.items()
        if len(names) > 1 or [column] != list(history.inputs[names[0]].source.id_columns)
    )
    for _, _, column, names in ranked[:_SCANNED_KEYS]:
        yield " UNION ALL ".join(
            f"SELECT {quote(column)} AS key, __event FROM {input_view(name)}" for name in names
        )


def _is_within(ranges: Ranges) -> str:
    return f"({' OR '.join(f'__event BETWEEN {start} AND {end - 1}' for start, end in ranges)})"


def _is_unusual(db: Database, rows: str, signs: list[str]) -> bool:
    conditions = (
        f"""avg(({sign})::INT) FILTER (__is_new)
        > {_UNUSUAL_RATIO} * coalesce(avg(({sign})::INT) FILTER (NOT __is_new), 0)"""
        for sign in signs
    )
    return bool(fetch_value(db, f"SELECT {' OR '.join(conditions)} FROM ({rows})"))
