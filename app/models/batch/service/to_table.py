"""Adds to a lake table the predictions that it lacks, in one commit."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import asdict, replace
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from tondo.app.catalog.row_origins import RowLineage, origin_summary_entry, origins_from_summary
from tondo.app.data.features import project_ingest_lock, publish_load
from tondo.app.errors import BadInput, Conflict
from tondo.app.governance.quotas import StorageQuota
from tondo.app.installation.compose import Platform
from tondo.app.installation.pending_erasures import (
    file_signature,
    retry_after_erasures,
    wait_for_erasures,
)
from tondo.app.installation.table_owners import TABLE_PROJECT_KEY
from tondo.app.models.batch.results import BatchPredictionResult
from tondo.app.models.batch.service.batch import Batch, create_scorer, prepare_rows
from tondo.app.models.batch.service.entities import Entities
from tondo.app.models.batch.service.features import read_row_groups
from tondo.app.models.batch.service.input_rows import Covered, InputTable, days_of, read_ranges
from tondo.app.models.batch.service.models import versions_of
from tondo.app.models.batch.service.new_rows import RowIdentity
from tondo.app.models.batch.service.scored_tables import (
    PREDICTED_AT,
    PREDICTED_FROM,
    ScoredTable,
    parse_scored_table,
    register_table,
)
from tondo.app.models.batch.service.work_folder import resumable_folder, table_lock
from tondo.features.batch.queries import Mask
from tondo.features.definitions.sources import Source
from tondo.features.findings import Finding
from tondo.features.findings.results import read_findings, with_findings
from tondo.features.offline.checks.empty_features import read_result_batches
from tondo.features.offline.joining.engine import local_threads
from tondo.features.offline.joining.spine import repartition
from tondo.features.offline.lake import Condition, TableInfo, TableSpec
from tondo.features.offline.metadata_cache import sharing_metadata
from tondo.features.offline.outputs import write_tables
from tondo.features.offline.tables.changes import ReadTables
from tondo.features.system.lake_files import prefetch_map
from tondo.features.system.progress import ProgressCallback
from tondo.serving.batch import FAMILY_COLUMN, RANK, VERSION_COLUMN, rows_after

_LAKE_FILE_ROWS = 1_000_000


def predict_to_table(
    platform: Platform, batch: Batch, table: str, project: str, on_progress: ProgressCallback
) -> BatchPredictionResult:
    """Scores the rows that a project's table has no prediction for.

    Raises Conflict, without writing anything, if the predictions would exceed a quota.
    """

    def attempt() -> tuple[BatchPredictionResult, bool]:
        wait_for_erasures(platform.home)
        return _TableRun(platform, batch, table, project, on_progress).run()

    with table_lock(platform.home, table), sharing_metadata():
        result, is_resumed = retry_after_erasures(platform.home, attempt)
        if is_resumed and isinstance(batch.rows, str):  # rows may have arrived since it was killed
            batch = replace(batch, run=f"{batch.run}.2")
            if (later := retry_after_erasures(platform.home, attempt)[0])["rows"]:
                result = with_findings(result, read_findings(later))
                result["rows"] += later["rows"]
    for source in _sources_of(platform, table) if result["rows"] else ():
        publish_load(platform, source)
    return result


class _TableRun:
    """A single attempt. A concurrent erasure aborts it, since it may have read erased rows."""

    def __init__(
        self, platform: Platform, batch: Batch, table: str, project: str, advance: ProgressCallback
    ) -> None:
        self._platform, self._batch, self._table, self._project = platform, batch, table, project
        self._lake = platform.iceberg_lake()
        self._erasures = file_signature(platform.home.pending_erasures)
        self._scorer = create_scorer(platform, batch, advance)
        self._now = batch.now or platform.clock.now()
        self._info: TableInfo | None = None
        if table in self._lake.tables():
            self._info = self._lake.describe(table)
        self._record = self._info and parse_scored_table(self._info.summary, batch.model.family)
        version = batch.model.version if batch.is_pinned else 0
        self._covered_key = f"{batch.origin.table}:{batch.time_column}:{version}"

    def run(self) -> tuple[BatchPredictionResult, bool]:
        """Returns the result, and whether it continued an earlier attempt."""
        batch, table = self._batch, self._table
        if self._info and batch.run in self._info.digests:
            return self._unchanged(f"{table} already has the predictions of run {batch.run}"), False
        with (
            resumable_folder(self._platform.home, table, self._identity()) as folder,
            self._scorer.suggesting_k(),
        ):
            rows = folder.once("rows", partial(self._write_new_rows, folder.path))
            if self._info and not rows["count"]:
                return self._unchanged(f"{table} already has predictions for all these rows"), False
            path, findings = folder.path / rows["file"], [Finding(**f) for f in rows["findings"]]
            with self._scorer.score(path, rows["time"], folder, findings) as predictions:
                count = self._commit(predictions.read, rows["time"], rows["covered"])
        result = batch.result(table, count, predictions.snapshots, predictions.findings)
        return result, folder.is_resumed

    def _unchanged(self, reason: str) -> BatchPredictionResult:
        return self._batch.result(self._table, 0, {}, [Finding("row-selection", reason)])

    def _identity(self) -> list[Any]:
        """Returns all that an earlier attempt must share for its files to be valid."""
        batch, rows = self._batch, self._batch.rows
        if isinstance(rows, Path):  # a file may have changed, and an upload is gone after a crash
            return [batch.run, self._platform.clock.now()]
        selection = [rows.at, rows.time_column] if isinstance(rows, Entities) else rows
        models = [(each.name, each.digest) for each in versions_of(batch.model)]
        options = [batch.time_column, batch.span, batch.now, batch.part, batch.k, batch.is_pinned]
        state = [self._info and self._info.snapshot, self._erasures]
        return [batch.model.family, models, selection, options, state]

    def _write_new_rows(self, folder: Path) -> dict[str, Any]:
        batch, table, covered = self._batch, None, None
        if isinstance(batch.rows, str):
            input_table = InputTable.open(self._platform, batch.rows, batch.time_column)
            covered = self._record.covered.get(self._covered_key) if self._record else None
            table = input_table, input_table.unscored_ranges(batch.span, covered)
            covered = self._extend(covered, input_table)
        rows = prepare_rows(self._platform, batch, self._scorer, folder, table, is_copied=True)
        path, is_new = rows.path, self._find_new(rows.path, rows.time_column, table and table[0])
        if not is_new.all():
            write_tables(path := folder / "new.parquet", repartition(_select(rows.path, is_new)))
        self._check_columns(path)
        return {
            "file": path.name,
            "time": rows.time_column,
            "count": int(is_new.sum()),
            "covered": covered and asdict(covered),
            "findings": [each.data() for each in rows.findings],
        }

    def _extend(self, covered: Covered | None, table: InputTable) -> Covered | None:
        """Returns what is known to be scored after this run."""
        since, until = self._batch.span
        if self._scorer.input_plan.horizon:  # a row gets newer forecasts until its time has come
            until = min(until, self._now)
        if covered is None or (since <= covered.since and until >= covered.until):
            return Covered(table.snapshot, since, until)
        return covered

    def _find_new(self, path: Path, time_column: str, table: InputTable | None) -> Mask:
        schema, info, plan = pq.read_schema(path), self._info, self._scorer.input_plan
        source = table.source if table and not plan.horizon else None
        event_id = source.id_columns if source else ()
        is_new = np.ones(pq.read_metadata(path).num_rows, np.bool_)
        has_predictions = info is not None and {FAMILY_COLUMN, time_column} <= {*info.schema.names}
        if time_column not in schema.names:  # the join says so
            return is_new
        if has_predictions or event_id:
            shared = info.schema if info and has_predictions else schema
            keys, fields = plan.required_columns
            identity = RowIdentity(
                pa.schema(each for each in shared if each.name in schema.names),
                event_id,
                [time_column, *keys, *fields] if table else (),
            )
            scored = self._scored_rows(path, time_column, identity) if has_predictions else ()
            is_new = identity.find_new(read_result_batches(path, identity.columns), scored)
        if table and plan.horizon:  # no forecast reaches these rows yet
            times = (each[time_column] for each in read_result_batches(path, [time_column]))
            is_early = (np.asarray(rows_after(each, self._now)) for each in times)
            is_new &= ~np.concatenate([np.zeros(0, np.bool_), *is_early])
        return is_new

    def _scored_rows(
        self, path: Path, time_column: str, identity: RowIdentity
    ) -> Iterator[pa.Table]:
        assert self._info is not None
        model, snapshot = self._batch.model, self._info.snapshot or 0
        days = days_of(rows[time_column] for rows in read_result_batches(path, [time_column]))
        where = [Condition(FAMILY_COLUMN, "==", model.family)]
        where += [Condition(VERSION_COLUMN, "==", model.version)] * self._batch.is_pinned
        where += [Condition(RANK, "==", 1)] * (self._is_ranked and RANK in self._info.schema.names)
        columns, spine = identity.columns, self._batch.rows
        read = partial(read_ranges, self._lake, self._table, snapshot)
        if not (isinstance(spine, str) and PREDICTED_FROM in self._info.schema.names):
            return read(columns, time_column, days, where)
        return (
            rows.filter(pc.equal(rows[PREDICTED_FROM], spine).fill_null(True)).select(columns)
            for rows in read([*columns, PREDICTED_FROM], time_column, days, where)
        )

    @property
    def _is_ranked(self) -> bool:
        return bool(getattr(self._scorer, "k", None))

    def _check_columns(self, path: Path) -> None:
        """Raises BadInput if the table backs a source, and a row lacks one of its timestamps."""
        schema, total = pq.read_schema(path), pq.read_metadata(path).num_rows
        for name in sorted({PREDICTED_AT, PREDICTED_FROM}.intersection(schema.names)):
            message = f"input column {name!r} conflicts with an output column"
            raise BadInput(message, "Rename the column.")
        for source in _sources_of(self._platform, self._table):
            for name in sorted({source.event_time, source.available_at} - {PREDICTED_AT}):
                missing_count = total
                if name in schema.names and pa.types.is_timestamp(schema.field(name).type):
                    batches = read_result_batches(path, [name])
                    missing_count = sum(rows[name].null_count for rows in batches)
                if missing_count:
                    raise BadInput(
                        f"{self._table} backs source {source.name}, which requires a timestamp "
                        f"in {name!r}; {missing_count:,} of {total:,} rows are missing it",
                        "Choose another table with --out, or write to a file and load it with "
                        f"tondo features ingest {source.name} FILE, which validates the rows.",
                    )

    def _commit(self, read: ReadTables, time_column: str, covered: dict[str, int] | None) -> int:
        lake, batch, now = self._lake, self._batch, self._platform.clock.now()
        constants = {PREDICTED_AT: pa.scalar(now, pa.timestamp("us", "UTC"))}
        constants |= {PREDICTED_FROM: pa.scalar(batch.rows)} if isinstance(batch.rows, str) else {}

        def with_constants(rows: pa.Table) -> pa.Table:
            for name, value in constants.items():
                rows = rows.append_column(name, pa.repeat(value, len(rows)))
            return rows

        def files() -> Iterator[pa.Table]:
            return map(with_constants, repartition(read(), _LAKE_FILE_ROWS))

        schema = with_constants(next(read())[:0]).schema
        record = ScoredTable(
            self._table,
            batch.model.family,
            time_column,
            batch.model.version,
            now,
            has_outputs=not (batch.part or self._is_ranked),
            covered={
                **(self._record.covered if self._record else {}),
                **({self._covered_key: Covered(**covered)} if covered else {}),
            },
        )
        summary = {TABLE_PROJECT_KEY: self._project, **record.summary_entry(), **self._origins()}
        with project_ingest_lock(quota := StorageQuota.for_project(self._platform, self._project)):
            quota.check_tables(files())
            lake.create(TableSpec(self._table, schema.remove_metadata(), sort_by=(time_column,)))
            register_table(lake, batch.model.family, self._table)
            with lake.writing(self._table):
                staged = [*prefetch_map(partial(lake.stage, self._table), files(), local_threads())]
                lake.check_staged(self._table, staged, self._check_not_erased)
                lake.commit(self._table, staged, digest=batch.run, summary=summary)
        return sum(each.rows for each in staged)

    def _check_not_erased(self, pending: object) -> None:
        if file_signature(self._platform.home.pending_erasures) != self._erasures:
            raise Conflict("an erasure interrupted this prediction", "Run it again.")

    def _origins(self) -> dict[str, str]:
        """Returns the lineage. Predictions of a release that recorded none get an empty origin."""
        entries, info = origin_summary_entry(self._batch.origin), self._info
        has_predictions = info and info.rows and FAMILY_COLUMN in info.schema.names
        if info and has_predictions and not origins_from_summary(info.summary):
            entries |= origin_summary_entry(RowLineage())
        return entries


def _select(path: Path, mask: Mask) -> Iterable[pa.Table]:
    start = 0
    for rows in read_row_groups(path):
        yield rows.filter(mask[start : start + len(rows)])
        start += len(rows)


def _sources_of(platform: Platform, table: str) -> list[Source]:
    with platform.catalog() as catalog:
        resources = catalog.resources("Source")
    sources = (each.definition for each in resources if each.spec["definition"]["table"] == table)
    return [each for each in sources if isinstance(each, Source)]
