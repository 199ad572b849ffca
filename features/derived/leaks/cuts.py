"""Chooses the past times at which a leak is most likely to show.

A leak shows only at a cut between a row's claimed availability and the arrival of the input row
that it should not have seen. That interval may be short and rare, so most cuts aim at a row.
The choice depends only on the values of the rows, never on their order.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from itertools import chain, zip_longest

from tondo.features.definitions.sources import Source
from tondo.features.derived.connection import quote
from tondo.features.derived.leaks.profile import Profile, SharedKey
from tondo.features.derived.leaks.scouts import Suspects
from tondo.features.derived.leaks.tables import (
    Database,
    all_input_times,
    columns_of,
    fetch_value,
    input_view,
    open_tables,
)
from tondo.features.derived.recomputation import RowFiles

MAX_CUTS = 12
_SAMPLED_TIMES = 1_000
_HIDDEN_KEYS = 2
_SORTED_ROWS = 2_000_000


def choose_cuts(
    inputs: Mapping[str, RowFiles], output: RowFiles, profile: Profile, suspects: Suspects
) -> list[int]:
    """Returns cuts (µs) that each remove an input row, the earliest and so cheapest first."""
    with open_tables(inputs, output=output) as db:
        db.execute(
            f"CREATE TEMP VIEW claims AS FROM output WHERE __available < {profile.last_arrival}"
        )
        cuts = {cut for cut in (*_spread_cuts(db), *suspects.cuts) if cut < profile.last_arrival}
        strategies = [
            chain.from_iterable(_key_cuts(db, key, profile) for key in profile.keys),
            _arrival_cuts(db, profile),
            _outlier_cuts(db, output.source, profile, suspects.local_columns),
        ]
        if output.source.columns.keys() - suspects.local_columns:
            strategies.append(_hidden_key_cuts(db, inputs, profile))
        for cut in chain.from_iterable(zip_longest(*(_new(each, cuts) for each in strategies))):
            if cut is not None and cut < profile.last_arrival:
                cuts.add(cut)
            if len(cuts) == MAX_CUTS:
                break
    return sorted(cuts)


def key_samples(key: SharedKey, profile: Profile, output_view: str) -> tuple[str, str]:
    """Returns subqueries for the output's and the input's times of a sample of key values."""
    step = 1 + max(profile.inputs[key.input].rows, profile.output.rows) // _SORTED_ROWS
    query = "(SELECT {0} AS key, __event, __available FROM {1} WHERE hash({0}) % {2} = 0)"
    return (
        query.format(quote(key.column), output_view, step),
        query.format(quote(key.input_column), input_view(key.input), step),
    )


def _new(candidates: Iterator[int | None], cuts: set[int]) -> Iterator[int]:
    return (cut for cut in candidates if cut is not None and cut not in cuts)


def _spread_cuts(db: Database) -> list[int]:
    """Returns an early, a middle and the last claimed time.

    At the early one, a statistic of the whole table is far from its final value, however large
    the table is.
    """
    sample = db.execute(
        f"SELECT __available FROM claims ORDER BY hash(__available, __event) LIMIT {_SAMPLED_TIMES}"
    ).fetchall()
    if not sample:
        return []
    times = sorted({time for (time,) in sample})
    last = fetch_value(db, "SELECT max(__available) FROM claims")
    return [times[len(times) // 200], times[len(times) * 2 // 5], last]


def _key_cuts(db: Database, key: SharedKey, profile: Profile) -> Iterator[int | None]:
    """Yields times at which more input rows were still to come for a key."""
    column, input_column = quote(key.column), quote(key.input_column)
    db.execute(
        f"""CREATE OR REPLACE TEMP TABLE spans AS
        SELECT opened, closed, first_claim, last_claim
        FROM (SELECT {input_column} AS key, min(__available) AS opened, max(__available) AS closed
              FROM {input_view(key.input)} WHERE {input_column} IS NOT NULL GROUP BY 1)
        LEFT JOIN (SELECT {column} AS key, min(__available) AS first_claim,
                   max(__available) AS last_claim FROM output GROUP BY 1) USING (key)
        WHERE opened < closed OR first_claim < closed"""
    )
    # No output row accounts for the key's last input row, as in a basket with an early timestamp.
    yield fetch_value(db, "SELECT min(last_claim) FROM spans WHERE last_claim < closed")
    # The key is not in the output, perhaps because of its second or its last input row.
    yield fetch_value(db, "SELECT min(opened) FROM spans WHERE last_claim IS NULL")
    yield fetch_value(db, "SELECT min(closed) - 1 FROM spans WHERE last_claim IS NULL")
    if fetch_value(db, "SELECT bool_or(first_claim < closed) FROM spans"):
        # A key such as a user has many output rows. Suspect the one that is followed most closely.
        claims, arrivals = key_samples(key, profile, "claims")
        db.execute(
            f"""CREATE OR REPLACE TEMP TABLE gaps AS
            SELECT a.__available AS claim, b.__available - a.__available AS gap,
                a.__event - b.__event AS age
            FROM {claims} a ASOF JOIN
                (SELECT key, __available, min(__event) AS __event FROM {arrivals} GROUP BY ALL) b
                ON a.key = b.key AND a.__available < b.__available"""
        )
        yield fetch_value(db, "SELECT claim FROM gaps WHERE age >= 0 ORDER BY age, claim LIMIT 1")
        yield fetch_value(db, "SELECT claim FROM gaps ORDER BY gap, claim LIMIT 1")
    # The key's first output row is long after its first input row, and may have replaced another.
    yield fetch_value(
        db,
        """SELECT opened FROM spans WHERE opened < first_claim
        ORDER BY first_claim - opened DESC, opened LIMIT 1""",
    )


def _hidden_key_cuts(
    db: Database, inputs: Mapping[str, RowFiles], profile: Profile
) -> Iterator[int | None]:
    """Yields the claimed time that is followed most closely, for keys that the output lacks."""
    shared = {key.input_column for key in profile.keys}
    tables = sorted(profile.inputs.values(), key=lambda table: -table.rows)
    columns = (name for table in tables for name in table.repeated_columns if name not in shared)
    step = 1 + tables[0].rows // _SORTED_ROWS
    for column in list(dict.fromkeys(columns))[:_HIDDEN_KEYS]:
        views = [
            f"""(SELECT hash({quote(column)}) AS key, __available FROM {input_view(name)}
            WHERE {quote(column)} IS NOT NULL AND hash({quote(column)}) % {step} = 0)"""
            for name in inputs
            if column in profile.inputs[name].distinct
        ]
        for arrivals in views:
            yield fetch_value(
                db,
                f"""SELECT a.__available
                FROM (FROM ({" UNION ALL ".join(views)}) SEMI JOIN claims USING (__available)) a
                ASOF JOIN {arrivals} b ON a.key = b.key AND a.__available < b.__available
                ORDER BY b.__available - a.__available, 1 LIMIT 1""",
            )


def _arrival_cuts(db: Database, profile: Profile) -> Iterator[int | None]:
    """Yields times just before an input row arrives, to show its effect on earlier rows."""
    if profile.max_delay:
        yield fetch_value(
            db,
            f"""SELECT __available - 1 FROM {all_input_times(profile.inputs)}
            ORDER BY __available - __event DESC, __available LIMIT 1""",
        )
    # Small inputs, such as refunds or updated facts, are the least likely to be hit by other cuts.
    for name in sorted(profile.inputs, key=lambda name: profile.inputs[name].rows):
        view = input_view(name)
        yield fetch_value(
            db,
            f"""SELECT __available - 1 FROM {view}
            WHERE __available > (SELECT min(__available) FROM {all_input_times(profile.inputs)})
            ORDER BY hash(__available) LIMIT 1""",
        )


def _outlier_cuts(
    db: Database, source: Source, profile: Profile, local_columns: frozenset[str]
) -> Iterator[int | None]:
    """Yields the claimed times of rows with extreme values, such as a flag that is rarely set."""
    keys = {key.column for key in profile.keys}
    times = {source.event_time, source.available_at}
    # A row that contains a time after its own is the most suspicious.
    for name in columns_of(source, "time"):
        if name != source.available_at:
            yield fetch_value(
                db,
                f"SELECT min(__available) FROM claims WHERE epoch_us({quote(name)}) > __available",
            )
    for dtype in ("bool", "int", "float"):
        for name in columns_of(source, dtype):
            if name not in keys | times | local_columns:
                yield fetch_value(
                    db,
                    f"""SELECT __available FROM claims
                    ORDER BY try_cast({quote(name)} AS FLOAT) DESC NULLS LAST, 1 LIMIT 1""",
                )
