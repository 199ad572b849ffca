"""Finds rows that may leak, by recomputing the table with parts of an input removed.

A cut tests a short-range leak in only the few rows just before it, whereas a scout tests many
rows at once. Its inputs never existed, so it proves nothing and only proposes cuts.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, replace

from tondo.features.derived.connection import quote
from tondo.features.derived.leaks.replay import RecomputationFailed, Replay, Selection
from tondo.features.derived.leaks.tables import fetch_value, open_tables, write_variants
from tondo.features.derived.recomputation import RowFiles

_SCOUTED_ROWS = 200_000
_MAX_SUSPECTS = 2
_COMMON_SHARE = 0.2
_ALL_ROWS = "SELECT *, 0 AS __gap FROM expected"
_SLICES = """SELECT __start, row_number() OVER w % 2 AS __half, lead(__start) OVER w AS __end
    FROM (SELECT DISTINCT __available AS __start FROM input) WINDOW w AS (ORDER BY __start)"""


@dataclass(frozen=True, slots=True)
class Suspects:
    """The cuts that scouts propose, and the columns that never needed a second input row."""

    cuts: tuple[int, ...] = ()
    local_columns: frozenset[str] = frozenset()


def find_suspects(replay: Replay) -> Suspects:
    """Runs up to three scouts on the largest input."""
    run, profile = replay.run, replay.profile
    names = [name for name, files in run.inputs.items() if not files.source.has_facts]
    if not names or not profile.output.rows:
        return Suspects()
    name = max(names, key=lambda name: profile.inputs[name].rows)
    is_large = profile.inputs[name].rows > _SCOUTED_ROWS
    end = replay.read(_end_of_sample, run.inputs[name]) if is_large else None
    input, expected = replace(run.inputs[name], cut=end), replace(run.output, cut=end)
    key = next(map(quote, profile.inputs[name].repeated_columns), "0")

    def scout(queries: Sequence[str], rows: str = _ALL_ROWS) -> dict[str, tuple[float, int]]:
        with ExitStack() as stack:
            results: list[str] = []
            for part in replay.read(write_variants, input, queries, run.scratch):
                stack.callback(run.discard, part)
                selection = Selection(run.ranges, end, replacements={name: part})
                results += stack.enter_context(replay.recompute(selection)).paths
            result = RowFiles(run.source, tuple(results))
            tables = {"input": input, "expected": expected, "result": result}
            return replay.read(_find_changes, tables, profile.unique_keys[:1], rows)

    try:
        changes = scout([_alternate_rows(key, half) for half in (0, 1)])
        cuts = [cut for share, cut in sorted(changes.values()) if share < _COMMON_SHARE]
        if len(cuts) < len(changes) and key != "0":
            # Where most rows depend on others, only the direction in time tells a leak apart.
            probes = _cut_per_key(key)
            query = f"FROM input SEMI JOIN ({probes}) ON {key} = __key AND __available <= __cut"
            times = f"SELECT __cut, min(__gap) AS __gap FROM ({probes}) GROUP BY 1"
            rows = f"FROM expected JOIN ({times}) ON __available = __cut"
            cuts[1:1] = [cut for _, cut in sorted(scout([query], rows).values())][:1]
    except RecomputationFailed:
        return Suspects()  # honest code may reject inputs with gaps
    is_complete = len(run.inputs) == 1 and not is_large
    local_columns = frozenset(run.source.columns.keys() - changes.keys() if is_complete else ())
    return Suspects(tuple(dict.fromkeys(cuts))[:_MAX_SUSPECTS], local_columns)


def scout_joined_inputs(replay: Replay) -> list[int]:
    """Proposes cuts at rows that seem to be joined to a later row of some input."""
    run, profile = replay.run, replay.profile
    rows = {
        n: profile.inputs[n].rows for n, each in run.inputs.items() if not each.source.has_facts
    }
    if len(rows) < 2 or not profile.output.rows:
        return []
    large = [run.inputs[name] for name in rows if rows[name] > _SCOUTED_ROWS]
    end = min((replay.read(_end_of_sample, each) for each in large), default=None)
    cuts: list[int] = []
    for name in filter(rows.__getitem__, rows):
        changes = sorted(each for half in (0, 1) for each in _scout_slices(replay, name, half, end))
        cuts += list(dict.fromkeys(cut for _, cut in changes))[:_MAX_SUSPECTS]
    return cuts


def _scout_slices(replay: Replay, name: str, half: int, end: int | None) -> list[tuple[float, int]]:
    """Removes every other time of an input, and finds changed rows whose latest time was kept."""
    run = replay.run
    input, expected = replace(run.inputs[name], cut=end), replace(run.output, cut=end)
    kept = f"FROM input JOIN ({_SLICES}) ON __available = __start WHERE __half = {half}"
    rows = f"""SELECT *, __end - __available AS __gap
        FROM expected ASOF JOIN ({_SLICES}) ON __available >= __start WHERE __half = {half}"""
    [part] = replay.read(write_variants, input, [kept], run.scratch)
    try:
        with replay.recompute(Selection(run.ranges, end, replacements={name: part})) as result:
            tables = {"input": input, "expected": expected, "result": result}
            changes = replay.read(_find_changes, tables, replay.profile.unique_keys[:1], rows)
    except RecomputationFailed:
        return []  # honest code may reject inputs with gaps
    finally:
        run.discard(part)
    return list(changes.values())


def _alternate_rows(key: str, half: int) -> str:
    """Returns a query for every other row of each key, which separates a row from the next."""
    rank = f"dense_rank() OVER (PARTITION BY {key} ORDER BY __available)"
    return f"FROM input QUALIFY ({rank} + hash({key}) % 2) % 2 = {half}"


def _cut_per_key(key: str) -> str:
    """Returns a query for the time of each key's row that is followed most closely."""
    return f"""SELECT __key, first(__available ORDER BY gap NULLS LAST, __available) AS __cut,
            min(gap) AS __gap
        FROM (SELECT *, lead(__available) OVER (PARTITION BY __key ORDER BY __available)
                - __available AS gap FROM (SELECT DISTINCT {key} AS __key, __available FROM input))
        GROUP BY 1"""


def _end_of_sample(input: RowFiles) -> int:
    with open_tables({}, input=input) as db:
        times = f"SELECT __available FROM input ORDER BY 1 LIMIT {_SCOUTED_ROWS}"
        return int(fetch_value(db, f"SELECT max(__available) FROM ({times})"))


def _find_changes(
    tables: Mapping[str, RowFiles], ids: Sequence[str], rows: str
) -> dict[str, tuple[float, int]]:
    """Returns, for each column that changed, the share of such rows and the time of one."""
    columns, changes = tables["expected"].source.columns, {}
    # Rounding errors vary with the number of rows, and would make honest rows suspects.
    values = (
        f"printf('%.12g', {quote(name)})" if dtype == "float" else quote(name)
        for name, dtype in columns.items()
    )
    row = f"hash({', '.join(['__available', '__event + 1', *map(quote, ids)])})"
    hashes = ", ".join(f"hash({row}, {value}) AS h{index}" for index, value in enumerate(values))
    with open_tables({}, **tables) as db:
        db.execute(
            f"""CREATE TEMP TABLE a AS SELECT __available, __gap, {hashes} FROM ({rows});
            CREATE TEMP TABLE b AS SELECT {hashes} FROM result"""
        )
        total = fetch_value(db, "SELECT count(*) FROM a")
        for index, name in enumerate(columns):
            [(count, time)] = db.execute(
                f"""SELECT count(*), first(__available ORDER BY __gap NULLS LAST, __available)
                FROM a ANTI JOIN b USING (h{index})"""
            ).fetchall()
            if count:
                changes[name] = (count / total, time)
    return changes
