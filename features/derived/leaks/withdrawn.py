"""Judges rows that a cut produces but the full result lacks.

An unfinished basket or session is soon superseded by the finished one, a small leak that a project
may acknowledge. If a row vanishes, or is superseded much later, the table is always refused.

Most rows are cleared by finding their successor by id. For the others, more cuts locate the input
that withdraws the row, and show whether another row takes its place and which key they share.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from dataclasses import replace

import pyarrow as pa

from tondo.features.derived.connection import quote
from tondo.features.derived.leaks.messages import superseded_error, vanished_error
from tondo.features.derived.leaks.profile import SharedKey
from tondo.features.derived.leaks.replay import Replay, Selection
from tondo.features.derived.leaks.tables import (
    Row,
    all_input_times,
    columns_of,
    equal_in,
    fetch_table,
    fetch_value,
    input_view,
    open_tables,
)
from tondo.features.derived.recomputation import RowFiles
from tondo.features.durations import DAY, HOUR
from tondo.features.values.time_ranges import widen

_TRACED_ROWS = 3
_TRACED_VERSIONS = 6
_RARE_SHARE = 0.01
_RARE_ROWS = 400
"""Below the number of rows that one cut reports, so that a truncated count is never rare."""


def check_withdrawn_rows(replay: Replay, rows_by_cut: Mapping[int, pa.Table]) -> int:
    """Raises LeakFound unless the rows that only a cut produced were unfinished.

    Returns the longest time (µs) after which one of them was superseded.
    """
    run = replay.run
    rows = pa.concat_tables(
        table.append_column("__cut", pa.repeat(cut, len(table)))
        for cut, table in rows_by_cut.items()
    )
    judge = _Judge(replay)
    rows = judge.drop_by_id(rows)
    with ExitStack() as stack:
        if len(rows) and run.ranges is not None:
            # A successor can fall on a day that this run did not compute.
            judge.final = stack.enter_context(replay.recompute(judge.selection))
            rows = judge.drop_by_id(rows)
        for _ in range(_TRACED_ROWS):
            if len(rows):
                key = judge.trace(rows.slice(0, 1), len(rows))
                rows = judge.drop_superseded(rows.slice(1), [key])
    return judge.longest_wait


class _Judge:
    def __init__(self, replay: Replay) -> None:
        run = replay.run
        assert run.source.derived is not None
        self._replay, self._source, self._inputs = replay, run.source, dict(run.inputs)
        self._limit = max(run.source.derived.lookback or 0, DAY)
        self._grace = self._limit + HOUR  # a local day can have 25 hours
        margin = -(-self._grace // DAY) * DAY
        self.selection = Selection(run.ranges and widen(run.ranges, margin))
        self.final = run.output
        self.longest_wait = 0

    def drop_by_id(self, rows: pa.Table) -> pa.Table:
        """Drops the rows that are soon superseded by one with the same id or unique value."""
        keys = [self._source.id_columns, *((name,) for name in self._replay.profile.unique_keys)]
        return self.drop_superseded(rows, [key for key in keys if key])

    def drop_superseded(self, rows: pa.Table, keys: Sequence[Sequence[str]]) -> pa.Table:
        """Drops the rows that have a timely successor by any key. The oldest are returned first."""
        if not len(rows):
            return rows
        delay = self._replay.profile.max_delay
        rows, wait = self._replay.read(
            _drop_superseded, self._inputs, self.final, rows, keys, self._grace, delay
        )
        self.longest_wait = max(self.longest_wait, wait)
        return rows

    def trace(self, row: pa.Table, unexplained: int) -> Sequence[str]:
        """Returns the key that a row shares with its successors. Raises LeakFound."""
        replay, values = self._replay, row.to_pylist()[0]
        shared = (key.column for key in replay.profile.keys)
        key = list(dict.fromkeys([*shared, *columns_of(self._source, "str")]))
        deadline = values["__available"] + self._grace
        version = row
        for _ in range(_TRACED_VERSIONS):
            withdrawn_at = self._find_withdrawal(version, key)
            self.longest_wait = max(self.longest_wait, withdrawn_at - values["__available"])
            causes = self._keys_arriving(values, withdrawn_at)
            with replay.recompute(replace(self.selection, cut=withdrawn_at)) as result:
                version = replay.read(_find_successor, result, row, key, withdrawn_at)
            # A column can stay equal by chance for a while, such as the last page of a session.
            key = [name for name in key if version[name].to_pylist() == [values[name]]]
            # Unrelated rows can arrive at the same time as the one that caused the withdrawal.
            lost = set(causes).difference(key)
            if not len(version) or (lost and not key) or lost & set(replay.profile.unique_keys):
                # Rows that are stamped some time after their inputs have no successor yet.
                is_delayed = causes and not self._keys_arriving(values, values["__available"])
                is_pending = replay.run.now <= withdrawn_at + self._grace
                if is_delayed and (is_pending or not len(self.drop_superseded(row, [causes[:1]]))):
                    return causes[:1]
                raise vanished_error(self._source, values, withdrawn_at)
            if not len(self.drop_superseded(row, [key])):
                return key
            if withdrawn_at > deadline + replay.profile.max_delay or self._count_final(version):
                break
        else:
            # A few rows may keep growing for days, such as the session of a bot.
            is_rare = unexplained <= min(_RARE_SHARE * replay.profile.output.rows, _RARE_ROWS)
            if withdrawn_at <= deadline and is_rare:
                return key
        raise superseded_error(self._source, values, self._limit)

    def _keys_arriving(self, row: Row, time: int) -> list[str]:
        return self._replay.read(_keys_arriving, self._inputs, row, self._replay.profile.keys, time)

    def _count_final(self, row: pa.Table) -> int:
        return self._replay.read(_count_copies, self.final, row)

    def _find_withdrawal(self, row: pa.Table, key: Sequence[str]) -> int:
        """Returns a time at which the row leaves the result, by bisection with informed guesses."""
        replay, values = self._replay, row.to_pylist()[0]
        final_copies = self._count_final(row)
        present, absent = values["__cut"], replay.profile.last_arrival
        shared = [each for each in replay.profile.keys if each.column in key]
        guesses = replay.read(_next_arrivals, self._inputs, values, shared)
        while (middle := replay.read(_middle_arrival, self._inputs, present, absent)) is not None:
            cut = next((time for time in guesses if present < time < absent), middle)
            with replay.recompute(replace(self.selection, cut=cut)) as result:
                if replay.read(_count_copies, result, row) > final_copies:
                    present = cut
                else:
                    absent = cut
        return absent


def _drop_superseded(
    inputs: Mapping[str, RowFiles],
    final: RowFiles,
    rows: pa.Table,
    keys: Sequence[Sequence[str]],
    grace: int,
    max_delay: int,
) -> tuple[pa.Table, int]:
    longest_wait = 0
    with open_tables(inputs, output=final) as db:
        db.register("candidates", rows)
        db.execute(
            "CREATE TEMP TABLE withdrawn AS SELECT *, hash(*COLUMNS(*)) AS __id FROM candidates"
        )
        for key in keys:
            # A successor that waited for a late input row is judged by that row's event time. So
            # the first row with the key to arrive may be too late, while a later one is not.
            db.execute(
                f"""CREATE OR REPLACE TEMP TABLE successors AS
                SELECT a.__id, min(b.__available - a.__available) AS wait
                FROM withdrawn a JOIN (
                    SELECT * FROM output LEFT JOIN (
                        SELECT __available, min(__event) AS __happened
                        FROM {all_input_times(inputs)} GROUP BY 1
                    ) USING (__available)
                ) b ON {equal_in(key)}
                    AND b.__available > a.__cut AND abs(b.__event - a.__event) <= {grace}
                    AND least(b.__available, coalesce(b.__happened, b.__available - {max_delay}))
                        <= a.__available + {grace}
                GROUP BY ALL;
                DELETE FROM withdrawn WHERE __id IN (SELECT __id FROM successors)"""
            )
            wait = fetch_value(db, "SELECT max(wait) FROM successors")
            longest_wait = max(longest_wait, wait or 0)
        remaining = fetch_table(
            db, "SELECT * EXCLUDE (__id) FROM withdrawn ORDER BY __available - __cut, __cut, __id"
        )
    return remaining, longest_wait


def _count_copies(result: RowFiles, row: pa.Table) -> int:
    same = equal_in(columns_of(result.source, "bool", "int", "str", "time"))
    with open_tables({}, result=result) as db:
        db.register("a", row)
        return int(fetch_value(db, f"SELECT count(*) FROM a JOIN result b ON {same}"))


def _next_arrivals(
    inputs: Mapping[str, RowFiles], row: Row, keys: Sequence[SharedKey]
) -> list[int]:
    """Returns the next arrival for each of the row's keys and each input, and the ones before."""
    with open_tables(inputs) as db:
        query = f"SELECT min(__available) FROM {{}} WHERE __available > {row['__cut']}"
        times = [
            fetch_value(
                db,
                f"{query.format(input_view(key.input))} AND {quote(key.input_column)} = ?",
                row[key.column],
            )
            for key in keys
        ]
        times += [fetch_value(db, query.format(input_view(name))) for name in inputs]
        previous = f"SELECT max(__available) FROM {all_input_times(inputs)} WHERE __available < ?"
        pairs = [(time, fetch_value(db, previous, time)) for time in times if time is not None]
    return [time for pair in pairs for time in pair if time is not None]


def _keys_arriving(
    inputs: Mapping[str, RowFiles], row: Row, keys: Sequence[SharedKey], time: int
) -> list[str]:
    """Returns the row's key columns whose value is in an input row that arrives at this time."""
    query = "SELECT count(*) FROM {} WHERE __available = ? AND {} IS NOT DISTINCT FROM ?"
    with open_tables(inputs) as db:
        return [
            key.column
            for key in keys
            if fetch_value(
                db,
                query.format(input_view(key.input), quote(key.input_column)),
                time,
                row[key.column],
            )
        ]


def _middle_arrival(inputs: Mapping[str, RowFiles], start: int, end: int) -> int | None:
    """Returns roughly the median of the arrival times strictly between two times, if any."""
    with open_tables(inputs) as db:
        middle: int | None = fetch_value(
            db,
            f"""SELECT quantile_disc(__available, 0.5) FROM (
                SELECT __available FROM {all_input_times(inputs)}
                WHERE __available > {start} AND __available < {end}
                ORDER BY hash(__available) LIMIT 1000)""",
        )
    return middle


def _find_successor(result: RowFiles, row: pa.Table, key: Sequence[str], cut: int) -> pa.Table:
    """Returns the most similar row that became available at the cut, or no row."""
    columns = ", ".join(f"b.{quote(name)}" for name in row.column_names if name != "__cut")
    order = [*(f"{equal_in([name])} DESC" for name in key), "abs(a.__event - b.__event)", columns]
    with open_tables({}, result=result) as db:
        db.register("a", row)
        return fetch_table(
            db,
            f"""SELECT {columns}, {cut}::BIGINT AS __cut FROM a, result b
            WHERE b.__available = {cut} ORDER BY {", ".join(order)} LIMIT 1""",
        )
