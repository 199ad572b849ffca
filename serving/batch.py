"""Batch predictions, using the same packages and runtimes as online serving.

The input is the result of a point-in-time join. Each task scores one row group, either in this
process or on Ray.
"""

from __future__ import annotations

import functools
import itertools
import logging
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from tondo.features.errors import BadInput, DamagedData
from tondo.features.offline.joining.staged_join import StageRunner
from tondo.features.offline.shuffle.exchange import (
    ExchangePath,
    open_exchange,
    read_partition,
    write_parts,
)
from tondo.features.offline.tables.changes import ReadTables
from tondo.features.online.freshness import Deadline
from tondo.features.system.lake_files import is_local, resolve_file_system
from tondo.serving.inputs.degradation import LEVEL_COLUMN, REASON_COLUMN
from tondo.training.package import Package, Runtime, load_package
from tondo.training.package.answer import PREDICTED_CLASS, PREDICTION, Answer
from tondo.training.package.candidates.selection import QUERY, best_first
from tondo.training.package.columns import compute_column, output_types
from tondo.training.package.scoring import score_table

FAMILY_COLUMN, VERSION_COLUMN = "model_family", "model_version"
OUTPUT_COLUMNS = (PREDICTION, FAMILY_COLUMN, VERSION_COLUMN, "model_digest", "run")
"""The columns added to the input rows. Classifiers also add the most probable class."""
RANK = "rank"
"""The column with an item's position among a user's best, from 1."""
_log = logging.getLogger("tondo.serving")


@dataclass(frozen=True, slots=True)
class BatchModel:
    """The model used by a batch run. ``find`` maps a digest to its package directory.

    With ``k``, the rows are candidates, of which each user's best ``k`` are kept. With a
    ``deadline``, the rows whose ``time_column`` is after it are marked as stale.
    """

    family: str
    version: int
    digest: str
    find: Callable[[str], Path]
    run: str
    k: int | None = None
    deadline: Deadline | None = None
    time_column: str = ""


@dataclass(frozen=True, slots=True)
class _RowGroupTask:
    """One row group of the joined rows, and the file for its predictions."""

    model: BatchModel
    joined: str
    group: int
    out: str


def check_columns(spine: Sequence[str], answer: Answer) -> None:
    """Raises BadInput if an input column has the same name as an output column."""
    for name in (*OUTPUT_COLUMNS, *([PREDICTED_CLASS] if answer.kind == "classes" else [])):
        if name in spine:
            raise BadInput(
                f"input column {name!r} conflicts with an output column", "Rename the column."
            )


def predict_file(
    model: BatchModel, joined_path: ExchangePath, scratch: ExchangePath, run: StageRunner
) -> ReadTables:
    """Scores a Parquet file of joined rows, and returns a reader of the results in ``scratch``.

    They are in input order, with ``OUTPUT_COLUMNS`` replacing the features. ``joined_path`` and
    ``scratch`` are local paths or object storage URLs that all tasks must be able to access. Row
    groups whose results are already in a local ``scratch`` are not scored again.
    """
    with _open_parquet(joined_path) as file:
        paths = [f"{scratch}/predicted-{group}.arrow" for group in range(file.num_row_groups)]
    tasks = [_RowGroupTask(model, str(joined_path), *each) for each in enumerate(paths)]
    run("predict", _predict_row_group, [task for task in tasks if not _is_done(task)])

    def read() -> Iterator[pa.Table]:
        tables = (_with_run(read_partition([path], 0), model.run) for path in paths)
        return _rank(tables, model.k) if model.k else tables

    return read


def _is_done(task: _RowGroupTask) -> bool:
    """A killed task leaves a file without its footer."""
    with suppress(OSError, pa.ArrowInvalid):
        return is_local(task.out) and open_exchange(task.out).num_record_batches == 1
    return False


def _with_run(rows: pa.Table, run: str) -> pa.Table:
    """Names the run that completes the rows, which may have been scored by a killed one."""
    return rows.set_column(rows.column_names.index("run"), "run", pa.repeat(run, len(rows)))


def predict_table(model: BatchModel, table: pa.Table) -> pa.Table:
    """Scores a table and replaces its feature columns with prediction columns."""
    package, runtime = _load_model(model.find(model.digest), model.digest)
    name = f"{model.family}:{model.version}"
    features = output_types(package.plan)
    if model.k and (candidates := package.manifest.candidates):
        features = features | output_types(candidates.filter_plan)
        table = table.filter(compute_column(candidates.condition, features, table))
    scores = score_table(name, package, runtime, table)
    if problem := package.manifest.answer.validation_error(scores):
        raise DamagedData(
            f"{name} failed: {problem}",
            "Look for rows with missing or extreme values, or train a version that handles them.",
        )
    if not (is_finite := np.isfinite(scores)).all():
        count = np.count_nonzero(~is_finite.reshape(len(scores), -1).all(axis=1))
        _log.warning("%s predicted NaN or infinity for %d of %d rows", name, count, len(scores))
    predictions = package.manifest.answer.columns(scores)
    rows = table.drop_columns([*features])
    origin = (model.family, model.version, model.digest, model.run)
    provenance = {
        n: pa.repeat(v, table.num_rows) for n, v in zip(OUTPUT_COLUMNS[1:], origin, strict=True)
    }
    for name, column in {**predictions, **provenance}.items():
        rows = rows.append_column(name, column)
    if model.deadline is None:
        return rows
    is_stale = rows_after(rows[model.time_column], model.deadline.time)
    rows = rows.drop_columns([*{LEVEL_COLUMN, REASON_COLUMN}.intersection(rows.column_names)])
    rows = rows.append_column(LEVEL_COLUMN, is_stale.cast(pa.int64()))
    return rows.append_column(REASON_COLUMN, pc.if_else(is_stale, model.deadline.reason, None))


def rows_after(times: pa.Array | pa.ChunkedArray, time: int) -> pa.Array | pa.ChunkedArray:
    """Returns whether each timestamp is after ``time`` (UTC µs). A null is not."""
    return pc.greater(times, pa.scalar(time, pa.timestamp("us", "UTC"))).fill_null(False)


def _predict_row_group(task: _RowGroupTask) -> str:
    with _open_parquet(task.joined) as file:
        rows = file.read_row_group(task.group)
    rows, k = predict_table(task.model, rows), task.model.k
    write_parts(task.out, [_keep_best(rows, k).drop_columns(RANK) if k else rows])
    return task.out


def _keep_best(rows: pa.Table, k: int) -> pa.Table:
    """Returns each user's best rows with their ``RANK``. A user's rows must be adjacent."""
    scores = rows[PREDICTION].to_numpy()
    starts = np.flatnonzero(np.diff(rows[QUERY].to_numpy())) + 1
    spans = itertools.pairwise([0, *starts.tolist(), len(rows)])
    best = [start + best_first(scores[start:end])[:k] for start, end in spans]
    ranks = pa.array(np.concatenate([np.arange(1, len(each) + 1) for each in best]))
    return rows.take(np.concatenate(best)).add_column(
        rows.column_names.index(PREDICTION), RANK, ranks
    )


def _rank(tables: Iterable[pa.Table], k: int) -> Iterator[pa.Table]:
    for rows in _whole_users(tables):
        yield _keep_best(rows, k).drop_columns(QUERY)


def _whole_users(tables: Iterable[pa.Table]) -> Iterator[pa.Table]:
    """Holds back each table's last user, whose candidates may continue in the next row group."""
    pending: list[pa.Table] = []
    for table in tables:
        rows = pa.concat_tables([*pending, table])
        users = rows[QUERY].to_numpy()
        if end := np.count_nonzero(users != users[-1:]):
            yield rows.slice(0, end)
        pending = [rows.slice(end)]
    yield from pending


def _open_parquet(location: ExchangePath) -> pq.ParquetFile:
    files, path = resolve_file_system(str(location))
    return pq.ParquetFile(path, filesystem=files, pre_buffer=False)


@functools.lru_cache(maxsize=1)
def _load_model(path: Path, digest: str) -> tuple[Package, Runtime]:
    """Loads a model, caching it across the row groups that a worker scores."""
    package = load_package(path, digest)
    return package, package.open_runtime()
