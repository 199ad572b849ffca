"""Reads a backtest's labeled rows, and joins their features once for all folds."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.data.features import expired_join_warnings
from tondo.app.errors import BadInput
from tondo.app.installation.compose import Platform
from tondo.app.models.runs.service.served_training import (
    SERVED_AT_COLUMN,
    compatible_versions,
    join_log,
    logged_features,
)
from tondo.features.batch.bad_value_remarks import bad_value_remarks, without_tracebacks
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.serial import to_data
from tondo.features.errors import DamagedData
from tondo.features.findings import Finding
from tondo.features.offline.checks.stored_review import stored_data_remarks
from tondo.features.offline.join import Join
from tondo.features.offline.joining.external_events import external_ranges
from tondo.features.offline.joining.snapshots import columns_by_source, resolve_snapshots
from tondo.features.offline.joining.spine import spine_parts
from tondo.features.offline.outputs import write_tables
from tondo.training.backtest.hindsight import check_label_timing
from tondo.training.caching.cache import StepCache
from tondo.training.caching.keys import digest_with_environment
from tondo.training.canvas import CanvasModel
from tondo.training.definition.spine_checks import row_source
from tondo.training.package.digest import file_digest
from tondo.training.rows.frame_files import read_selected_rows
from tondo.training.rows.labeled_spine import LabeledSpine
from tondo.training.rows.spine import KNOWN_AT


@dataclass(frozen=True, slots=True)
class BacktestRowSource:
    """Provides a backtest's rows, with temporary files in ``folder``."""

    platform: Platform
    model: CanvasModel
    plan: ServicePlan
    join: Join
    folder: Path

    def select_known_rows(self, spine: LabeledSpine) -> LabeledSpine:
        """Keeps the rows that are known by now. Raises BadInput if none are, or it is unclear."""
        model, now = self.model, self.platform.clock.now()
        sources = self.platform.library().sources()
        is_known = pc.less_equal(spine.rows[KNOWN_AT].cast(pa.int64()), now)
        rows = spine.rows.filter(pc.and_(is_known, spine.rows[model.spine.time].is_valid()))
        if not rows.num_rows:
            raise BadInput(
                f"{model.family}: no row of {model.spine.place} has a time and a complete label",
                " ".join(map(str, spine.messages))
                or "Check for an empty table, a null label, or a where= that matches no rows.",
            )
        remarks = [
            *spine.remarks,
            *check_label_timing(model, rows, row_source(model.spine, sources)),
        ]
        if count := len(spine.rows) - len(rows):
            remarks.append(
                Finding(
                    "row-selection",
                    f"Omitted {count:,} row(s) whose time is null or in the future.",
                )
            )
        if model.spine.served:
            rows = self._with_logged_features(rows)
        return replace(spine, rows=rows, remarks=tuple(remarks))

    def _with_logged_features(self, rows: pa.Table) -> pa.Table:
        spine = self.model.spine
        with self.platform.gallery() as gallery:
            versions = compatible_versions(self.platform, gallery, self.plan)
        _, log = logged_features(self.platform.lake(), self.plan, versions)
        if log is None or not (rows := join_log(rows, spine.served, log)).num_rows:
            raise BadInput(
                f"no row in {spine.place} matches a logged request for service {self.plan.name!r}",
                f"Store each prediction's request_id in {spine.served!r}.",
            )
        known_at = pc.max_element_wise(rows[KNOWN_AT], rows[SERVED_AT_COLUMN])
        return rows.drop_columns(KNOWN_AT).append_column(KNOWN_AT, known_at)

    def add_features(
        self, rows: pa.Table, cache: StepCache | None
    ) -> tuple[pa.Table, list[Finding]]:
        """Returns the rows with their features, in the same order, and warnings about them.

        The result is cached instead of becoming a training set, which would be kept for good.
        """
        if self.model.spine.served:
            return rows, []
        plan, lake, time_column = self.plan, self.platform.lake(), self.model.spine.as_of
        spine_path, joined_path = self.folder / "spine.parquet", self.folder / "joined.parquet"
        write_tables(spine_path, spine_parts(rows, plan, time_column))
        snapshots = resolve_snapshots(plan, lake)
        if any(source.at is not None for source, _ in columns_by_source(plan).values()):
            cache = None  # an external table can change without a new snapshot
        key = digest_with_environment(
            "backtest join", to_data(plan), time_column, snapshots, file_digest(spine_path)
        )
        with suppress(DamagedData):
            if cache and (entry := cache.get(key, self.folder)):
                return entry.value[0], entry.value[1]
        report = self.join(
            plan, spine_path, joined_path, time_column=time_column, snapshots=snapshots
        )
        joined_rows = read_selected_rows([joined_path], np.ones(len(rows), np.bool_))
        joined_path.unlink()
        ranges = external_ranges([plan], spine_path, time_column)
        remarks = [
            # Erasure does not clean the results of runs.
            *map(without_tracebacks, bad_value_remarks(plan, report.bad_values, len(rows))),
            *expired_join_warnings(self.platform, plan, spine_path, time_column, snapshots),
            *stored_data_remarks(
                (each.view for each in plan.views), lake, snapshots, ranges=ranges
            ),
        ]
        with suppress(OSError):
            if cache:
                cache.put(key, (joined_rows, remarks), self.model.family)
        return joined_rows, remarks
