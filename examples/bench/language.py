"""Measures each kind of window and aggregation: its join against DuckDB, and its online cost.

Joins go from files to a file, with the same number of threads, and every value is compared. Their
windows have a hop of 1 µs, as in SQL. Online, windows have their default hops, and the cost is the
time that a feature adds to reading a service with one ordinary window from the embedded store.

To measure only some rows: ``python -m tondo.examples.bench.language mode slope --size 300000``.
"""

from __future__ import annotations

import argparse
import json
import tempfile
import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

import duckdb
import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from tondo.app.installation.compose import Platform
from tondo.examples.bench.language_cases import CASES, EVENTS, PROFILES, build_plan
from tondo.examples.bench.report import Json, ResourceUsage, build_report, measure, resolve_size
from tondo.examples.bench.synthetic_events import SEED, JoinInput
from tondo.features.durations import DAY, HOUR
from tondo.features.offline.ingest import ingest
from tondo.features.offline.join import join_local
from tondo.features.offline.joining.engine import MAX_THREADS
from tondo.features.online.lmdb import LmdbStore
from tondo.features.online.materialize import materialize
from tondo.features.online.reader import FeatureReader
from tondo.features.online.view_ids import view_id
from tondo.features.testing import ManualClock

_EVENT_COUNT, _ONLINE_EVENT_COUNT = 3_000_000, 10_000
_EVENTS_PER_KEY, _EVENTS_PER_ROW, _SHOPS = 100, 10, 8
_END = 90 * DAY
_JOIN_ROUNDS, _READ_ROUNDS, _REQUESTS = 2, 7, 100
_PLAIN = "plain_mean"


def run(platform: Platform, size: int | None = None) -> Json:
    """Runs the benchmark with ``size`` events. Raises BadInput below 1,000."""
    return measure_cases([*CASES], resolve_size(size, _EVENT_COUNT, 1_000))


def measure_cases(names: Sequence[str], events: int) -> Json:
    """Returns the report for these cases. Raises AssertionError if the engines disagree."""
    values: Json = {"events": events, "spine_rows": events // _EVENTS_PER_ROW}
    ratios = {}
    with tempfile.TemporaryDirectory(prefix="tondo-bench-") as folder:
        data = _write_input(Path(folder, "join"), events)
        for name in names:
            tondo, sql = _measure_joins(data, name)
            values[f"{name}_seconds"] = round(tondo.seconds, 3)
            values[f"{name}_duckdb_seconds"] = round(sql.seconds, 3)
            ratios[f"{name}_time_vs_duckdb"] = tondo.seconds / sql.seconds
            ratios[f"{name}_cpu_vs_duckdb"] = tondo.cpu_s / sql.cpu_s
        data = _write_input(Path(folder, "online"), min(events, _ONLINE_EVENT_COUNT))
        values |= _measure_added_time(data, [name for name in names if name != _PLAIN])
    return build_report(
        "language",
        seed=SEED,
        baseline="the fastest equivalent SQL in DuckDB; a service with one ordinary window",
        values=values,
        ratios=ratios,
        packages=("duckdb", "numpy", "pyarrow"),
    )


def _write_input(folder: Path, events: int) -> JoinInput:
    data, rng, keys = JoinInput(folder), np.random.default_rng(SEED), events // _EVENTS_PER_KEY
    folder.mkdir()

    def write(name: str, **columns: object) -> Path:
        size = len(pa.table(columns))
        times = pa.array(rng.integers(0, _END, size), pa.timestamp("us", tz="UTC"))
        table = pa.table({"k": rng.integers(0, keys, size), "t": times, **columns})
        pq.write_table(table, folder / f"{name}.parquet", row_group_size=1 << 17)
        return folder / f"{name}.parquet"

    amounts, shops = partial(rng.gamma, 2.0, 20.0), partial(rng.integers, 0, _SHOPS)
    path = write("events", x=amounts(events), y=amounts(events), shop=shops(events))
    ingest(data.lake, EVENTS, [path])
    ingest(data.lake, PROFILES, [write("profiles", referrer=rng.integers(0, keys, 5 * keys))])
    rows = events // _EVENTS_PER_ROW
    write("spine", x=amounts(rows), shop=shops(rows), n=np.arange(rows))
    return data


def _measure_joins(data: JoinInput, name: str) -> tuple[ResourceUsage, ResourceUsage]:
    """Returns the usage of Tondo's join and of the fastest query."""
    case, plan, path = CASES[name], build_plan([name], hop=1), data.folder / "joined.parquet"
    usage = _fastest(partial(join_local, plan, data.lake, data.spine, path, time_column="t"))
    (output,) = plan.outputs
    actual = pq.read_table(path).column(output.column)
    sql_usages = []
    with duckdb.connect(config={"threads": min(pa.cpu_count(), MAX_THREADS)}) as connection:
        connection.execute("set enable_progress_bar = false")
        for table in ("events", "profiles", "spine"):
            # Arithmetic on times with a zone goes through ICU, which would slow DuckDB down.
            connection.execute(
                f"create view {table} as select * replace (make_timestamp(epoch_us(t)) as t) "
                f"from '{data.folder / table}.parquet'"
            )
        for query in case.queries:
            statement = f"copy ({query}) to '{path}' (format parquet, compression zstd)"
            sql_usages.append(_fastest(partial(connection.execute, statement)))
            expected = pq.read_table(path).sort_by("n").column("value")
            _assert_equal(name, actual, expected, case.tolerance)
    return usage, min(sql_usages, key=lambda usage: usage.seconds)


def _fastest(function: Callable[[], object]) -> ResourceUsage:
    return min((measure(function)[1] for _ in range(_JOIN_ROUNDS)), key=lambda run: run.seconds)


def _assert_equal(
    name: str, actual: pa.ChunkedArray, expected: pa.ChunkedArray, tolerance: float
) -> None:
    message = f"{name}: the values differ from DuckDB's"
    if not pa.types.is_nested(actual.type):
        np.testing.assert_allclose(actual, expected, rtol=tolerance, atol=1e-9, err_msg=message)
    elif actual.to_pylist() != expected.to_pylist():
        raise AssertionError(message)


def _measure_added_time(data: JoinInput, names: Sequence[str]) -> Json:
    """Returns the µs that each case adds to a read, and that all of them add together."""
    services = {_PLAIN: [], **{name: [name] for name in names}, "all": names}
    plans = {label: build_plan([_PLAIN, *cases]) for label, cases in services.items()}
    store, clock = LmdbStore(data.folder / "store"), ManualClock(_END)
    views = {view_id(part.view): part.view for plan in plans.values() for part in plan.views}
    for view in views.values():
        materialize(view, data.lake, store, _END, now=_END)
    rows = pq.read_table(data.spine, columns=["k", "x", "shop"])[:_REQUESTS].to_pylist()
    values = {}
    for tier, cache_us in {"cached": HOUR, "uncached": 0}.items():
        readers = [FeatureReader(p, store, cache_us=cache_us, clock=clock) for p in plans.values()]
        times = dict(zip(plans, _time_reads(readers, rows, clock), strict=True))
        plain_us = times.pop(_PLAIN)
        values[f"{_PLAIN}_{tier}_us"] = round(plain_us, 1)
        for label, us in times.items():
            values[f"{label}_added_{tier}_us"] = round(us - plain_us, 1)
    return values


def _time_reads(
    readers: Sequence[FeatureReader], rows: Sequence[Json], clock: ManualClock
) -> list[float]:
    """Returns each reader's mean µs per request, from each request's fastest round.

    The readers take turns, so that a busy moment of the machine does not count against one of them.
    """
    durations_ns = np.empty((_READ_ROUNDS, len(readers), len(rows)))
    for position in np.ndindex(durations_ns.shape):
        _, reader_index, row_index = position
        clock.advance(1)  # no two requests have the same query time
        reader, request, now = readers[reader_index], [rows[row_index]], [clock.now()]
        start_ns = time.perf_counter_ns()
        (served,) = reader.read(request, now)
        durations_ns[position] = time.perf_counter_ns() - start_ns
        if "error" in served.states:
            raise AssertionError(f"the online store returned an error for {request}")
    return [float(ns) / 1_000 for ns in durations_ns.min(axis=0).mean(axis=1)]


def main() -> None:
    """Measures the cases that the command line names."""
    parser = argparse.ArgumentParser(description=main.__doc__)
    parser.add_argument("names", nargs="+", choices=CASES)
    parser.add_argument("--size", type=int, default=_EVENT_COUNT, help="the number of events")
    parser.add_argument("--threads", type=int, default=pa.cpu_count())
    arguments = parser.parse_args()
    pa.set_cpu_count(arguments.threads)
    report = measure_cases(arguments.names, arguments.size)
    print(json.dumps(report["values"] | report["ratios"], indent=2))


if __name__ == "__main__":
    main()
