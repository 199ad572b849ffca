"""Joins a model's training rows with their features."""

from __future__ import annotations

import tempfile
from collections import ChainMap
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

from tondo.app.catalog.resources import Resource
from tondo.app.catalog.row_origins import record_origin
from tondo.app.data.features import check_derived_table, create_join
from tondo.app.errors import BadInput, NotFound
from tondo.app.installation.cluster import Cluster
from tondo.app.installation.compose import Platform
from tondo.app.installation.pending_erasures import wait_for_erasures
from tondo.app.installation.standing_erasures import follow_drafts
from tondo.app.models.runs.service.drafts import draft_library
from tondo.app.models.runs.service.model_files import find_project_dir
from tondo.app.models.runs.service.served_training import (
    SERVED_AT_COLUMN,
    build_served_frame,
    compatible_versions,
)
from tondo.app.models.runs.service.spine_origins import spine_origins
from tondo.app.projects.apply import preview_library
from tondo.app.projects.user_code import store_plan_functions
from tondo.features.batch.queries import Ints, Mask
from tondo.features.definitions.comparison import plan_covers
from tondo.features.definitions.horizon import FORECAST_TIME
from tondo.features.definitions.library import Library, resolve
from tondo.features.definitions.plan import ServicePlan
from tondo.features.derived.side_tables import locate_plan
from tondo.features.offline.join import Join, create_local_join
from tondo.features.offline.joining.snapshots import resolve_snapshots
from tondo.features.offline.lake import Lake
from tondo.features.offline.training_set import build_training_set, staging_folder
from tondo.training.caching.cache import StepCache
from tondo.training.candidates.resolution import ranker_plan
from tondo.training.canvas import CanvasModel
from tondo.training.dataset import TrainingFrame, read_split_columns
from tondo.training.definition.partitions import with_partition_output
from tondo.training.gallery import Gallery
from tondo.training.gates import comparison
from tondo.training.package import Package
from tondo.training.progress import Progress, ProgressReporter
from tondo.training.rows.labeled_spine import (
    LabeledSpine,
    read_labeled_spine,
    read_times,
    was_covered,
    with_applied_sources,
)
from tondo.training.rows.learnable_rows import check_rows, drop_rows_outside_splits
from tondo.training.rows.sampling import sample_spine
from tondo.training.rows.spine import complete_rows, read_spine, spine_columns, spine_table
from tondo.training.scoring.segments import external_segments, resolve_segment_plan


@dataclass(frozen=True, slots=True)
class RowSource:
    """Builds a run's training frames, using the cluster if one is available.

    ``file`` is the model file and ``folder`` is the run directory. If ``sample`` is set, the spine
    is sampled before the join. For delayed labels, ``spine`` holds the rows to join.
    """

    platform: Platform
    model: CanvasModel
    file: Path
    folder: Path
    cluster: Cluster | None
    report: ProgressReporter
    sample: str = ""
    spine: LabeledSpine | None = None
    drafts: Sequence[Resource] = ()
    rival_plans: Sequence[ServicePlan] = ()

    def resolve_plans(self) -> dict[str, ServicePlan]:
        """Returns the service plans for the model and its baselines, by service name."""
        library, model = self._library(), self.model
        plans = {name: resolve(library, name) for name in (model.service, *model.baselines)}
        if model.candidates is None:
            return {name: with_partition_output(model, plan) for name, plan in plans.items()}
        columns = (model.columns or {}).values()
        return {name: ranker_plan(model.candidates, plan, columns) for name, plan in plans.items()}

    def resolve_service(self) -> ServicePlan:
        """Returns the model's whole service, with what only its candidates read."""
        return resolve(self._library(), self.model.service)

    def resolve_segment_plan(self, plans: Mapping[str, ServicePlan]) -> ServicePlan | None:
        """Returns the plan for the features that segments read from outside the model's service."""
        if not external_segments(self.model, plans[self.model.service]):
            return None
        plan = resolve_segment_plan(self.model, plans[self.model.service], self._library())
        store_plan_functions(self.platform, [plan])
        return plan

    def _library(self) -> Library:
        if self.drafts:
            return draft_library(self.platform, self.drafts)
        library = self.platform.library()
        try:
            library.service(self.model.service)
        except NotFound:  # it is not applied
            library = preview_library(self.platform, find_project_dir(self.file))
            follow_drafts(self.platform, library.definitions(), self.platform.project)
        return library

    def build_frames(
        self, plans: Mapping[str, ServicePlan], champion: Package | None, gallery: Gallery
    ) -> dict[str, TrainingFrame]:
        """Returns the joined rows by service, including the champion's input columns."""
        self._check_tables()
        store_plan_functions(self.platform, plans.values())  # the service may not be applied
        required_plans = self._required_plans(plans, champion)
        if self.model.spine.served:
            return self._served_frames(plans, required_plans, gallery)
        return self._join_frames(plans, required_plans)

    def read_labeled_spine(
        self,
        plans: Mapping[str, ServicePlan],
        champion: Package | None = None,
        as_of: int | None = None,
    ) -> LabeledSpine:
        """Returns all mature rows with their labels, including the champion's input columns.

        With ``as_of`` (UTC µs), they are the rows that were mature at that time.
        """
        self._check_tables()
        return self.read_labeled_rows(self._required_plans(plans, champion), as_of)

    def read_labeled_rows(self, plans: Sequence[ServicePlan], as_of: int | None) -> LabeledSpine:
        """Returns the mature, labeled rows, with the input columns of these plans."""
        self._check_tables()
        self.report(Progress("compute labels"))
        max_bytes = self.platform.settings.training.cache_bytes
        # An erasure removes any staging folder that a killed process left behind.
        with staging_folder(self.platform.home.training_sets) as scratch:
            spine = read_labeled_spine(
                self.model,
                self.platform.lake(),
                plans,
                self.platform.library().sources(),
                now=self.platform.clock.now(),
                join=self.create_join(),
                scratch=scratch,
                cache=StepCache(self.platform.home.steps, max_bytes) if max_bytes else None,
            )
        if as_of is None:
            return spine
        spine = spine.known_by(self.model.spine.latest_known(as_of))
        times = read_times(spine.rows, self.model.spine.time)
        return replace(spine, rows=spine.rows.filter(self.was_covered(spine, times, as_of)))

    def was_covered(self, spine: LabeledSpine, times: Ints, date: int) -> Mask:
        """Marks the row times whose label windows had no holes in the events known at ``date``."""
        model = with_applied_sources(self.model, self.platform.library().sources())
        return was_covered(model, self.platform.lake(), spine.snapshots, times, date)

    def _check_tables(self) -> None:
        wait_for_erasures(self.platform.home)
        for table in self.model.spine.tables():
            check_derived_table(self.platform, table)

    def _required_plans(
        self, plans: Mapping[str, ServicePlan], champion: Package | None
    ) -> list[ServicePlan]:
        """Adds the segments' plan, and those of the champion and rivals whose columns rows have."""
        if segment_plan := self.resolve_segment_plan(plans):
            plans = {**plans, segment_plan.name: segment_plan}
        if not (rivals := [*self.rival_plans, *([champion.plan] if champion else [])]):
            return [*plans.values()]
        spine = self.model.spine
        columns = {*spine.entity_columns, spine.time}
        if spine.every is None:
            columns = {*spine_table(self.model, self.platform.lake()).names()}
        columns |= {FORECAST_TIME} if spine.horizon else set()
        rivals = [each for each in rivals if {*each.key_columns, *each.request_columns} <= columns]
        return [*plans.values(), *rivals]

    def _served_frames(
        self,
        plans: Mapping[str, ServicePlan],
        required_plans: Sequence[ServicePlan],
        gallery: Gallery,
    ) -> dict[str, TrainingFrame]:
        """Builds the training frame from the prediction log. Baselines share this frame."""
        if self.sample:
            raise BadInput(
                f"sampling is not supported: {self.model.family} trains on served features",
                "Remove --sample. Served features need no join, so training on all rows is fast.",
            )
        self.report(Progress("read the prediction log"))
        plan = plans[self.model.service]
        versions = compatible_versions(self.platform, gallery, plan)
        lake = self.platform.lake()
        self._record_origins(self.folder, spine_columns(self.model, [plan, *required_plans]))
        sources = self.platform.library().sources()
        frame = build_served_frame(
            self.model, plan, lake, versions, self.folder, required_plans, sources, self.spine
        )
        check_rows(self.model, read_split_columns(self.model, frame))
        return {plan.name: frame}

    def _join_frames(
        self, plans: Mapping[str, ServicePlan], required_plans: Sequence[ServicePlan]
    ) -> dict[str, TrainingFrame]:
        """Builds a training frame for each service with a point-in-time join.

        The service with the most columns is joined first, so that services that use a subset of
        those columns can reuse the result.
        """
        if self.spine is None:
            rows = spine_table(self.model, self.platform.lake())
            sources = self.platform.library().sources()
            spine = read_spine(
                self.model,
                rows,
                rows.latest(),
                required_plans,
                sources,
                complete_rows(self.model, self.platform.lake(), sources),
            )
        else:
            spine = self.spine.rows
        check_rows(self.model, spine)
        spine = drop_rows_outside_splits(self.model, spine)
        if self.sample:
            spine = sample_spine(self.model, spine, self.sample)
        frames: dict[str, TrainingFrame] = {}
        for plan in sorted(plans.values(), key=lambda p: -len(p.outputs)):
            if not any(plan_covers(frame.plan, plan) for frame in frames.values()):
                self.report(Progress(f"join {plan.name}"))
                frames[plan.name] = self._build_frame(plan, spine)
        return frames

    def _build_frame(self, plan: ServicePlan, spine: pa.Table) -> TrainingFrame:
        training_set = build_training_set(
            plan,
            self.platform.lake(),
            spine,
            self.platform.home.training_sets,
            time_column=self.model.spine.time,
            as_of=self.model.spine.as_of,
            splits=self.model.split.bounds(),
            join=self.create_join(),
            clock=self.platform.clock,
            spine_snapshots=self.spine.snapshots if self.spine else None,
        )
        self._record_origins(Path(training_set.folder), spine.column_names)
        record: dict[str, Any] = {
            "id": training_set.id,
            "snapshots": dict(training_set.snapshots),
            "digest": training_set.digest,
        }
        if self.spine is not None:
            record["notes"] = tuple(map(str, self.spine.messages))
        return TrainingFrame(plan, (training_set.path,), record)

    def _record_origins(self, folder: Path, names: Iterable[str]) -> None:
        for origin in spine_origins(self.model, names):
            record_origin(folder, origin)

    def create_champion_join(self, frames: Iterable[TrainingFrame]) -> comparison.FeatureJoiner:
        """Returns a function that joins the champion's features at the frames' snapshots.

        This keeps the comparison fair if features were redefined.
        """
        snapshots = ChainMap(*(frame.record["snapshots"] for frame in frames))
        lake = self.platform.lake()
        return create_pinned_join(lake, self.create_join(), self.model, snapshots, self.folder)

    def create_join(self) -> Join:
        """Returns a join that uses the cluster, if this run has one."""
        if self.cluster is None:
            return create_local_join(self.platform.lake())
        return create_join(self.platform)


def create_pinned_join(
    lake: Lake, join: Join, model: CanvasModel, snapshots: Mapping[str, int], folder: Path
) -> comparison.FeatureJoiner:
    """Returns a function that joins any features to a model's rows, at these snapshots.

    Other tables are read at their latest snapshot. Temporary files go into ``folder``.
    """
    time_column = SERVED_AT_COLUMN if model.spine.served else model.spine.as_of

    def join_rows(plan: ServicePlan, rows: pa.Table) -> pa.Table:
        plan = locate_plan(lake, plan)
        pinned_snapshots = {**resolve_snapshots(plan, lake), **snapshots}
        with tempfile.TemporaryDirectory(dir=folder) as scratch:
            source, target = Path(scratch, "spine.parquet"), Path(scratch, "joined.parquet")
            pq.write_table(rows, source)
            join(plan, source, target, time_column=time_column, snapshots=pinned_snapshots)
            return pq.read_table(target)

    return join_rows
