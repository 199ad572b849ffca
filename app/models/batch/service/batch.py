"""Describes a batch, and prepares its rows and its scorer."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import pyarrow as pa

from tondo.app.catalog.row_origins import RowLineage
from tondo.app.data.features import (
    cast_spine_file,
    derived_sources_of_table,
    derived_table_warnings,
)
from tondo.app.errors import BadInput
from tondo.app.installation.compose import Platform
from tondo.app.models.batch.results import BatchPredictionResult
from tondo.app.models.batch.service.chains import ChainScorer
from tondo.app.models.batch.service.entities import Entities
from tondo.app.models.batch.service.input_rows import InputTable
from tondo.app.models.batch.service.models import BatchVersion, ChainVersions
from tondo.app.models.batch.service.scoring import VersionScorer
from tondo.features.findings import Finding
from tondo.features.findings.results import with_findings
from tondo.features.offline.joining.spine import EVENT_TIME, repartition, spine_parts
from tondo.features.offline.lake import Condition, filter_rows
from tondo.features.offline.outputs import write_tables
from tondo.features.reading.column import ConversionWarnings
from tondo.features.reading.files import skipped_file_warnings
from tondo.features.reading.format import Format
from tondo.features.system.progress import ProgressCallback
from tondo.features.values.time_ranges import END, START, Ranges, TimeRange
from tondo.training.definition.metric_names import DEFAULT_TOP_K

Scorer = VersionScorer | ChainScorer
_RUN_ID_PATTERN = re.compile(r"[\w.-]+")


@dataclass(frozen=True, slots=True)
class Batch:
    """A batch prediction request. Raises BadInput if the run ID is invalid.

    Attributes:
        rows: A file, the stored name of a lake table, or entities.
        span: The range of the rows' times (UTC µs).
        now: The time by which a forecast is made (UTC µs), if not the present.
        is_pinned: Whether the version was named by its number. A table's rows then count as scored
            only if this version has scored them.
        refuses_stale: Whether it is an error if a late source makes features stale.
    """

    model: BatchVersion
    rows: Path | str | Entities
    run: str
    time_column: str = EVENT_TIME
    span: TimeRange = (START, END)
    now: int | None = None
    format: Format | None = None
    part: str = ""
    k: int | None = None
    is_pinned: bool = False
    refuses_stale: bool = False

    def __post_init__(self) -> None:
        if not _RUN_ID_PATTERN.fullmatch(self.run):
            hint = "Use letters, digits, dots and dashes."
            raise BadInput(f"{self.run!r} is not a valid run ID", hint)

    @property
    def origin(self) -> RowLineage:
        """Where the rows come from, for erasures."""
        if isinstance(self.rows, Entities):
            return self.rows.origin
        return RowLineage(self.rows if isinstance(self.rows, str) else "", family=self.model.family)

    def result(
        self, out: str, count: int, snapshots: dict[str, int], findings: Iterable[Finding]
    ) -> BatchPredictionResult:
        """Returns the result of having written this many rows."""
        model = self.model
        result: BatchPredictionResult = {
            "out": out,
            "rows": count,
            "family": model.family,
            "version": model.version,
            "digest": model.digest
            if isinstance(model, ChainVersions)
            else model.package(self.part),
            "run": self.run,
            "snapshots": snapshots,
            "findings": [],
        }
        return with_findings(result, findings)


@dataclass(frozen=True, slots=True)
class PreparedRows:
    """A file with the rows of a batch.

    ``time_column`` has the time of the features, which for a forecast is not the row's.
    """

    path: Path
    time_column: str
    findings: list[Finding]


def create_scorer(platform: Platform, batch: Batch, on_progress: ProgressCallback) -> Scorer:
    """Opens the batch's model. Raises BadInput if the options do not fit it."""
    model, k = batch.model, batch.k
    open_version = partial(
        VersionScorer,
        platform,
        run=batch.run,
        on_progress=on_progress,
        part=batch.part,
        refuses_stale=batch.refuses_stale,
    )
    if isinstance(model, ChainVersions):
        if k or batch.part:
            raise BadInput("a chain accepts neither --k nor --part", "Name one of its models.")
        parts = {name: open_version(version) for name, version in model.parts.items()}
        return ChainScorer(model, parts, batch.run, batch.now or platform.clock.now())
    scorer = open_version(model, k=k)
    if k is None and isinstance(batch.rows, Entities) and scorer.package.manifest.candidates:
        return open_version(model, k=DEFAULT_TOP_K)
    return scorer


def prepare_rows(
    platform: Platform,
    batch: Batch,
    scorer: Scorer,
    folder: Path,
    table: tuple[InputTable, Ranges] | None,
    *,
    is_copied: bool = False,
) -> PreparedRows:
    """Writes a batch's rows to a folder. Those of a ``table`` are read in the given ranges.

    Unless ``is_copied``, a file that the join can read as it is stays where it is.
    """
    remarks, time_column, rows = ConversionWarnings(), batch.time_column, batch.rows
    findings = [*rows.remarks] if isinstance(rows, Entities) else []
    path, plan = folder / "rows.parquet", scorer.input_plan
    if table:
        write_tables(path, repartition(table[0].read(table[1])))
        time_column = table[0].time_column
    elif isinstance(rows, Entities):
        write_tables(path, repartition([rows.rows]))
        time_column = rows.time_column
    elif is_copied or batch.span != (START, END) or isinstance(scorer, ChainScorer):
        remarks.sentences += skipped_file_warnings([Path(rows)])
        parts = spine_parts(rows, plan, time_column, batch.format, remarks)
        write_tables(path, _within(parts, time_column, batch.span))
    else:
        path = cast_spine_file(plan, Path(rows), time_column, batch.format, path, remarks)
    now = batch.now or platform.clock.now()
    path, time_column = scorer.with_times(path, time_column, now, folder / "forecasts.parquet")
    sources = derived_sources_of_table(platform, batch.origin.table)
    findings += derived_table_warnings(platform, sources, {})
    return PreparedRows(path, time_column, [*remarks.messages(), *findings])


def _within(parts: Iterator[pa.Table], column: str, span: TimeRange) -> Iterator[pa.Table]:
    if span == (START, END):
        return parts
    bounds = [Condition(column, ">=", span[0]), Condition(column, "<", span[1])]
    return repartition(filter_rows(rows, bounds) for rows in parts)
