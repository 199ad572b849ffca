"""Trains a candidate from unapplied definitions, writing only into a scratch folder."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from tondo.app.data.features import check_derived_table
from tondo.app.installation.audit_log.record import audit_attempt
from tondo.app.installation.compose import Platform
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.models.runs import (
    build_served_frame,
    check_local_gpu,
    compatible_versions,
    create_trainer,
    locate_user_errors,
    new_run_id,
    new_standalone_usage_file,
    track_usage,
    training_slot,
)
from tondo.app.serving.replay.service.candidate import Candidate
from tondo.app.serving.replay.service.candidate_settings import CandidateSettings
from tondo.app.serving.replay.service.data_changes import describe_data_change
from tondo.features.definitions.library import Library, resolve
from tondo.features.offline.join import create_local_join
from tondo.features.system.progress import ProgressCallback
from tondo.features.system.project_folders import find_import_roots
from tondo.training.canvas import CanvasModel
from tondo.training.dataset import TrainingFrame
from tondo.training.definition.partitions import with_partition_output
from tondo.training.gallery import MemoryGallery
from tondo.training.gates.learned_rows import (
    TRAINING_CUTOFF_KEY,
    knowledge_cutoff,
    training_cutoff_override,
)
from tondo.training.package import load_package
from tondo.training.provenance import CodeState
from tondo.training.refit import refit_on_all_rows
from tondo.training.rows.label_gaps import split_with_gaps
from tondo.training.rows.labeled_spine import read_labeled_spine, read_times, with_applied_sources
from tondo.training.rows.learnable_rows import (
    check_rows,
    drop_rows_outside_splits,
    with_fixed_split,
)
from tondo.training.rows.spine import complete_rows, read_spine, spine_table
from tondo.training.run import RunPorts, run_steps
from tondo.training.run_inputs import RunInputs


def train_candidate(
    platform: Platform,
    settings: CandidateSettings,
    file: Path,
    library: Library,
    tower: str,
    folder: Path,
    advance: ProgressCallback,
) -> Candidate:
    """Trains the model in ``file`` in this process, and charges it to the project's quota."""
    model = replace(settings.model, baselines=())
    folder.mkdir()
    run_id, family = new_run_id(model.family), model.family
    with (
        audit_attempt(platform, "ModelFamily", family, "train", "a candidate for a replay"),
        training_slot(platform, family, run_id),
        track_usage(new_standalone_usage_file(platform.home, platform.clock, family)),
        locate_user_errors(find_import_roots(file)[1]),
    ):
        check_local_gpu(model)
        advance("join the training rows", 0, 0)
        model, frame = _build_frame(platform, model, library, folder, settings.known_until)
        ports = RunPorts(
            MemoryGallery(platform.clock),
            platform.artifacts(),
            create_trainer(platform, model, None),
            platform.clock,
            lambda progress: advance(progress.step, progress.done, progress.total),
        )
        inputs = RunInputs(run_id, {model.service: frame}, folder, CodeState(""))
        stepper = run_steps(model, inputs, ports, "assemble")
        dataset, package = (stepper.outputs[step].value for step in ("prepare", "assemble"))
        cutoff = training_cutoff_override(model, dataset)
        until = cutoff.get(TRAINING_CUTOFF_KEY, model.split.ends().get("validate_until"))
        if model.refits_all:
            refit = refit_on_all_rows(stepper)
            package, until = refit.package, knowledge_cutoff(model, [refit.dataset.train.table])
    if tower:
        package = load_package(package.path / tower, f"{package.digest}/{tower}")
    if settings.may_change_filter:  # a candidate must not choose the outcomes that judge it
        model = replace(model, spine=replace(model.spine, where=None))
    version = settings.same_rows_as
    notes = [describe_data_change(platform, version, model, frame)] if version else []
    return Candidate(
        family,
        package.plan,
        package,
        model=model,
        trained_until=until,
        notes=[*filter(None, notes)],
    )


def _build_frame(
    platform: MetadataAndLake,
    model: CanvasModel,
    library: Library,
    folder: Path,
    known_until: int | None,
) -> tuple[CanvasModel, TrainingFrame]:
    """Returns the model with fixed periods, and the rows that ``tondo train`` would give it."""
    lake, sources = platform.lake(), library.sources()
    plan = with_partition_output(model, resolve(library, model.service))
    model, labeled_spine = with_applied_sources(model, sources), None
    for name in model.spine.tables():
        check_derived_table(platform, name)
    if model.spine.has_delay:
        now = platform.clock.now()
        labeled_spine = read_labeled_spine(model, lake, [plan], sources, now=now, scratch=folder)
        if known_until is not None:
            labeled_spine = labeled_spine.known_by(known_until)
        model, labeled_spine = split_with_gaps(model, labeled_spine)
    else:
        model = with_fixed_split(model, lake)
    if model.spine.served:
        with platform.gallery() as gallery:
            versions = compatible_versions(platform, gallery, plan)
        return model, build_served_frame(
            model, plan, lake, versions, folder, (), sources, labeled_spine
        )
    if labeled_spine is None:
        table = spine_table(model, lake)
        rows = read_spine(
            model, table, table.latest(), [plan], sources, complete_rows(model, lake, sources)
        )
        if known_until is not None:
            rows = rows.filter(read_times(rows, model.spine.time) < known_until)
    else:
        rows = labeled_spine.rows
    check_rows(model, rows)
    path, rows = folder / "rows.parquet", drop_rows_outside_splits(model, rows)
    report = create_local_join(lake)(plan, rows, path, time_column=model.spine.as_of)
    return model, TrainingFrame(plan, (path,), {"snapshots": dict(report.snapshots)})
