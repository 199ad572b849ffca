"""Enforces the ``rows_per_day`` and ``stored_gb`` quotas on files and batch predictions."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

from tondo.app.errors import QuotaUsedUp
from tondo.app.governance.quotas.policy.data import (
    DataQuotas,
    IncomingData,
    find_quota_violation,
    project_data_quotas,
)
from tondo.app.governance.quotas.service.data_usage import UsageMeter
from tondo.app.installation.compose import Platform
from tondo.features.definitions.sources import Source
from tondo.features.durations import SECOND
from tondo.features.offline.ingest import RowValidator, TimeRange, plan_ingest
from tondo.features.offline.loading.known_rows import open_duplicate_checker
from tondo.features.reading.table import TypedRows


@dataclass(frozen=True, slots=True)
class StorageQuota:
    """Checks new data against a project's row and storage quotas, if any are set."""

    platform: Platform
    project: str
    quotas: DataQuotas

    @classmethod
    def for_project(cls, platform: Platform, project: str) -> StorageQuota:
        """Loads a project's data quotas from the catalog."""
        with platform.catalog() as catalog:
            return cls(platform, project, project_data_quotas(catalog.resources("Quota"), project))

    @classmethod
    def for_resource(cls, platform: Platform, kind: str, name: str) -> StorageQuota:
        """Returns the quotas of the project that owns a resource."""
        with platform.catalog() as catalog:
            stored_resource = catalog.find(kind, name)
        return cls.for_project(
            platform, "" if stored_resource is None else stored_resource.resource.project
        )

    def check(self, addition: IncomingData) -> None:
        """Raises Conflict if the incoming data would exceed a quota."""
        if not self.quotas:
            return
        with closing(UsageMeter(self.platform)) as meter:
            usage = meter.measure(self.project)
            violation = find_quota_violation(self.quotas, self.project, usage, addition, usage.at)
        if violation is not None:
            raise QuotaUsedUp(violation.what, f"{violation.hint} Nothing was added.")

    def check_tables(self, tables: Iterable[pa.Table]) -> None:
        """Raises Conflict if storing the tables would exceed a quota."""
        if self.quotas and (incoming_data := _measure_tables(tables)).rows:
            self.check(incoming_data)

    def check_files(self, files: Sequence[TypedRows]) -> None:
        """Raises Conflict if loading the files would exceed a quota."""
        self.check_tables(table for file in files for table in file.tables())

    def check_ingest(
        self,
        source: Source,
        files: Sequence[Path],
        span: TimeRange | None,
        reingest: bool,
        **read_options: Any,
    ) -> None:
        """Raises Conflict if the files' new rows and dead letters would exceed a quota.

        If ``span`` is set, all rows count as new. The ``format`` and ``needed`` keyword arguments
        have the same meaning as in ``ingest``.
        """
        if not self.quotas:
            return
        lake, loads_all_rows = self.platform.lake(), reingest or span is not None
        ingest_plan = plan_ingest(lake, source, files, again=loads_all_rows, **read_options)
        tolerance = self.platform.settings.lake.future_tolerance_s * SECOND
        validator = RowValidator.for_lake(
            lake,
            ingest_plan.source,
            ingest_plan.todo,
            self.platform.clock.now(),
            tolerance,
            ingest_plan.is_first,
        )
        with open_duplicate_checker(lake, ingest_plan.source) as stored_rows:
            tables = (table for file in ingest_plan.todo for table in validator.read(file))
            accepted_data = _measure_tables(
                validator.accept(table, "", None if span else stored_rows) for table in tables
            )
        rejected_data = _measure_tables(validator.dead)
        if accepted_data.rows or rejected_data.rows:
            rows = (
                accepted_data.rows + rejected_data.rows - validator.counts["unexpected"]
            )  # counted twice
            self.check(IncomingData(rows, accepted_data.bytes + rejected_data.bytes))


def _measure_tables(tables: Iterable[pa.Table]) -> IncomingData:
    """Returns the tables' total row count and their size as compressed Parquet."""
    rows = size = 0
    for table in tables:
        if table.num_rows:
            sink = pa.MockOutputStream()
            pq.write_table(table, sink, compression="zstd")
            rows, size = rows + table.num_rows, size + sink.size()
    return IncomingData(rows, size)
