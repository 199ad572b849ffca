"""Joins the rows of a batch with their features, and scores them with one model version."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import cached_property, partial
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow.parquet as pq

from tondo.app.data.features import create_join, derived_table_warnings, select_runner
from tondo.app.errors import BadInput, Conflict
from tondo.app.installation.compose import Platform
from tondo.app.models.batch.service.candidates import (
    join_candidates,
    missing_user_warnings,
    user_plan,
)
from tondo.app.models.batch.service.features import BatchJoin, batch_deadline, frozen_view_warnings
from tondo.app.models.batch.service.work_folder import WorkFolder
from tondo.features.definitions.plan import ServicePlan
from tondo.features.derived.side_tables import locate_plan
from tondo.features.findings import Finding
from tondo.features.findings.reporting import stop_on_errors
from tondo.features.offline.checks.empty_features import read_result_batches
from tondo.features.offline.joining.engine import local_threads
from tondo.features.offline.joining.snapshots import pin_snapshots, resolve_snapshots
from tondo.features.offline.outputs import remote_scratch_dir
from tondo.features.offline.tables.changes import ReadTables
from tondo.features.online.freshness import Deadline
from tondo.features.system.progress import ProgressCallback
from tondo.features.system.storage import open_storage
from tondo.features.values.number_text import format_row_count
from tondo.serving.batch import RANK, BatchModel, check_columns, predict_file, rows_after
from tondo.serving.inputs.degradation import LEVEL_COLUMN
from tondo.training.gallery import ModelVersion, check_not_pruned
from tondo.training.package import Package
from tondo.training.package.answer import Answer
from tondo.training.package.candidates.plan import CandidatePlan
from tondo.training.rows.batch_forecasts import MADE_AT_COLUMN, write_forecast_rows

STOPPED = "no predictions were written"


@dataclass(frozen=True, slots=True)
class Predictions:
    """Scored rows, with the snapshots that their features came from."""

    read: ReadTables
    snapshots: dict[str, int]
    findings: Sequence[Finding]


@dataclass(frozen=True)
class VersionScorer:
    """Scores rows with a version. Raises BadInput if ``k`` or ``part`` do not fit it.

    Attributes:
        part: A tower, whose embeddings replace the predictions.
        k: The number of items for each row, which is then a user.
        refuses_stale: Whether to raise Conflict if a late source makes features stale.
    """

    platform: Platform
    version: ModelVersion
    run: str
    on_progress: ProgressCallback
    part: str = ""
    k: int | None = None
    refuses_stale: bool = False

    def __post_init__(self) -> None:
        check_not_pruned(self.version)
        if self.k and self._candidates is None:
            raise BadInput(
                f"{self.version.name} has no candidates, so it cannot choose the best {self.k} "
                "items",
                "Remove --k, or train a ranking model with candidates=Candidates(…).",
            )

    @cached_property
    def package(self) -> Package:
        """The version's package, or its tower's."""
        return self.platform.package(self.version.package(self.part))

    @property
    def answer(self) -> Answer:
        """The kind of the predictions."""
        return self.package.manifest.answer

    @cached_property
    def input_plan(self) -> ServicePlan:
        """The plan whose keys and request fields the rows must have."""
        return user_plan(self._candidates) if self._candidates else self._plan

    def with_times(self, rows: Path, time_column: str, now: int, out: Path) -> tuple[Path, str]:
        """Returns the rows, and their column with the time of the features.

        A forecast's rows get that column here, as the newest forecast that can be made by ``now``.
        """
        if not self._plan.horizon:
            return rows, time_column
        return write_forecast_rows(rows, out, time_column, self._plan, now), MADE_AT_COLUMN

    @contextmanager
    def score(
        self, rows: Path, time_column: str, folder: WorkFolder, findings: Sequence[Finding] = ()
    ) -> Iterator[Predictions]:
        """Yields the predictions. Raises FindingError if these or new findings include an error."""
        joined = folder.once("join", partial(self._join, rows, time_column, folder.path))
        findings = [*findings, *(Finding(**each) for each in joined["findings"])]
        stop_on_errors(findings, STOPPED)
        model = BatchModel(
            self.version.family,
            self.version.version,
            self.package.digest,
            self.platform.artifacts().path,
            self.run,
            self.k,
            Deadline(*joined["deadline"]) if joined["deadline"] else None,
            time_column,
        )
        with self._predict(model, folder.path / joined["file"]) as read:
            if self._candidates:
                users = sum(np.count_nonzero(part[RANK].to_numpy() == 1) for part in read())
                findings += missing_user_warnings(folder.path / "joined.parquet", int(users))
                stop_on_errors(findings, STOPPED)
            yield Predictions(read, joined["snapshots"], findings)

    @contextmanager
    def suggesting_k(self) -> Iterator[None]:
        """Replaces the hint if a recommender is given users, but no ``k``."""
        try:
            yield
        except BadInput as error:
            candidates = None if self.k else self.package.manifest.candidates
            if candidates and error.what.endswith(f"has no column {candidates.item!r}"):
                hint = "To get each user's best items, add --k 10, or k=10 in Python."
                raise BadInput(error.what, hint) from None
            raise

    @property
    def _candidates(self) -> CandidatePlan | None:
        return self.package.manifest.candidates if self.k else None

    @property
    def _trained_plan(self) -> ServicePlan:
        return self.package.manifest.full_plan if self.k else self.package.plan

    @cached_property
    def _plan(self) -> ServicePlan:
        return locate_plan(self.platform.lake(), self._trained_plan)

    def _join(self, rows: Path, time_column: str, folder: Path) -> dict[str, Any]:
        platform, version = self.platform, self.version
        snapshots = resolve_snapshots(self._plan, platform.lake())
        join = BatchJoin(platform, create_join(platform, self.on_progress), time_column, snapshots)
        with pin_snapshots(platform.lake(), snapshots):
            joined = inputs = join(self.input_plan, rows, folder / "joined.parquet")
            check_columns(pq.read_schema(inputs).names, self.answer)
            if self._candidates:
                joined = folder / "joined-pairs.parquet"
                join_candidates(self.package, join, inputs, joined, self.on_progress)
        sources = [each.view.source for each in self._plan.views]
        findings = [
            *frozen_view_warnings(platform, version, self._trained_plan),
            *join.findings,
            *derived_table_warnings(platform, sources, snapshots),
        ]
        deadline = batch_deadline(platform, version, self._trained_plan)
        stale_count = _count_rows_after(inputs, time_column, deadline.time) if deadline else 0
        if deadline and stale_count:
            message = f"features are stale in {format_row_count(stale_count)}: {deadline.reason}"
            # Before the deadline, the rows are in the future, and no load could help them.
            if self.refuses_stale and deadline.time < platform.clock.now():
                raise Conflict(
                    f"{message}; {STOPPED}, since a table gets each row only once",
                    "Load or derive the source, and try again. To accept stale features, add "
                    "--allow-stale, or allow_stale=True in Python.",
                )
            hint = f"See the column {LEVEL_COLUMN}. Load newer rows, or score earlier times."
            findings.append(Finding("old-data", message, hint, subject=version.family))
        return {
            "file": joined.name,
            "snapshots": snapshots,
            "findings": [each.data() for each in findings],
            "deadline": [*deadline] if deadline and stale_count else None,
        }

    @contextmanager
    def _predict(self, model: BatchModel, joined: Path) -> Iterator[ReadTables]:
        """Scores the joined rows, staging them in shared storage for remote nodes."""
        rows = pq.read_metadata(joined).num_rows
        # Other runtimes have threads or a process of their own.
        threads = local_threads() if self.package.manifest.parity.served == "trees" else 1
        runner, exchange = select_runner(
            self.platform, "predictions", rows, self.on_progress, threads
        )
        with ExitStack() as stack:
            scratch = str(joined.parent)
            if exchange:
                scratch = stack.enter_context(remote_scratch_dir(exchange))
                open_storage(scratch).upload(joined, joined.name)
            yield predict_file(model, f"{scratch}/{joined.name}", scratch, runner)


def _count_rows_after(path: Path, time_column: str, time: int) -> int:
    batches = read_result_batches(path, [time_column])
    return sum(rows_after(rows[time_column], time).true_count for rows in batches)
