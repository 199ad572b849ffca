"""Retrains a version from its recorded inputs to verify that it is reproducible."""

from __future__ import annotations

import io
import math
import subprocess
import tarfile
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from tondo.app.control.client import ControlledGallery, control
from tondo.app.errors import BadInput, Conflict, DamagedData, NotFound
from tondo.app.installation.compose import Platform
from tondo.app.installation.current_user import whoami
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.installation.stores.offline import OfflineStores
from tondo.app.models.registry.results import RebuiltModel
from tondo.app.models.runs import (
    SERVED_FEATURES_FILE,
    create_trainer,
    in_process_trainer,
    load_recommender,
    locate_user_errors,
    model_file,
    new_run_id,
    new_standalone_usage_file,
    restore_parent,
    track_usage,
    training_slot,
    uploaded_project,
)
from tondo.app.projects.apply import load_library, load_model
from tondo.app.projects.user_code import is_stored_code, stored_model_file
from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.library import resolve
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.user_code import code_digests
from tondo.features.offline.join import create_local_join
from tondo.features.offline.training_set import load_training_set
from tondo.features.offline.training_set import rebuild_training_set as rebuild_set
from tondo.features.reading.files import file_digest
from tondo.features.system.clock import Clock
from tondo.features.system.progress import ProgressCallback
from tondo.features.system.project_folders import find_import_roots
from tondo.training.candidates.resolution import ranker_plan
from tondo.training.canvas import CanvasModel
from tondo.training.compression.distillation import SERVED_ROWS_KEY, STUDENT_OF_KEY, build_student
from tondo.training.dataset import TrainingFrame
from tondo.training.definition.recorded_settings import with_recorded_settings
from tondo.training.earlier_packages import with_legacy_baseline, without_rounding_check
from tondo.training.gallery import MemoryGallery, ModelVersion
from tondo.training.package import Package
from tondo.training.package.candidates.writing import add_candidates
from tondo.training.package.own_code.archive import read_metadata
from tondo.training.package.parity import RECORDED_TOLERANCE
from tondo.training.package.runtimes import FILES
from tondo.training.package.samples import recorded_scores
from tondo.training.package.validation import difference_from_recorded
from tondo.training.progress import ProgressReporter, ignore_progress
from tondo.training.provenance import CodeState, folder_digest, library_versions
from tondo.training.refit import refit_on_all_rows
from tondo.training.run import RunPorts, run_steps
from tondo.training.run_inputs import RunInputs
from tondo.training.steps import RunContext
from tondo.training.trainers.estimators.opaque import reuse_fallback_reason, trust_probes
from tondo.training.trainers.named_outputs import rebuild_mode
from tondo.training.trainers.port import LazyTrainer


@dataclass(frozen=True, slots=True, eq=False)
class RecordedRun:
    """The restored model file and training data for a version, plus a scratch directory."""

    file: Path
    model: CanvasModel
    frame: TrainingFrame
    folder: Path
    service: ServicePlan

    def context(
        self, model: CanvasModel, clock: Clock, report: ProgressReporter = ignore_progress
    ) -> RunContext:
        """Returns a context that trains in this process, since a worker takes longer to start."""
        trainer = LazyTrainer(partial(in_process_trainer, model))
        return RunContext(model, self.frame, self.folder.name, self.folder, trainer, clock, report)


@contextmanager
def restore_run_inputs(
    platform: MetadataAndLake, version: ModelVersion, *, is_for_training: bool = True
) -> Iterator[RecordedRun]:
    """Temporarily restores the code and training rows that produced a version.

    Only training needs the parent of a warm start. Raises NotFound if an input is missing, Conflict
    if rows were erased or the parent was pruned, and BadInput if the version was imported.
    """
    lineage = version.lineage
    if version.framework == "language":
        raise BadInput(
            f"this is not possible with {version.name}, which is a language model",
            f"Train a new version: tondo train {version.family}",
        )
    if "imported" in lineage.parameters:
        raise BadInput(
            f"{version.name} cannot be rebuilt because it was imported from "
            f"{lineage.parameters['imported']}",
            "Import that file again: tondo models import",
        )
    platform.home.training.mkdir(parents=True, exist_ok=True)  # all nodes share its disk
    scratch_dir = tempfile.TemporaryDirectory(prefix="rebuild-", dir=platform.home.training)
    with restore_code(platform, version) as file, scratch_dir as name:
        folder = Path(name)
        service = _restore_plan(platform, version, file)
        record = {"id": lineage.training_set, "snapshots": lineage.snapshots}
        frame = TrainingFrame(service, (_restore_rows(platform, version, folder),), record)
        model = with_recorded_settings(load_model(file), lineage.parameters)
        model = replace(model, family=version.family, service=version.service)
        model = _restore_train_step(platform, version, model)
        frame = replace(frame, inherited=tuple(version.inputs.get("inherited", ())))
        if is_for_training:
            frame = replace(frame, parent=restore_parent(platform, model, version))
        if model.candidates:
            columns = (model.columns or {}).values()
            frame = replace(frame, plan=ranker_plan(model.candidates, service, columns))
        yield RecordedRun(file, model, frame, folder, service)


@contextmanager
def retraining_slot(platform: Platform, version: ModelVersion, run: RecordedRun) -> Iterator[None]:
    """Charges training that happens outside a run to the project's quota.

    Raises Conflict if the project cannot start another training run.
    """
    with (
        training_slot(platform, version.family, new_run_id(version.family)),
        track_usage(new_standalone_usage_file(platform.home, platform.clock, version.family)),
        locate_user_errors(find_import_roots(run.file)[1]),
    ):
        yield


def _missing_input_error(version: ModelVersion, reason: str, hint: str) -> NotFound:
    return NotFound(f"{version.name} cannot be rebuilt: {reason}", hint)


def _restore_train_step(
    platform: MetadataStores, version: ModelVersion, model: CanvasModel
) -> CanvasModel:
    """Restores the version's ``train`` step, including the teacher if the model was distilled."""
    parameters = version.lineage.parameters
    if STUDENT_OF_KEY not in parameters:
        return model
    with platform.gallery() as gallery:
        teacher = gallery.get(version.family, parameters[STUDENT_OF_KEY])
    if SERVED_ROWS_KEY in parameters:
        raise _missing_input_error(
            version,
            "the variant was trained on served rows, which are not retained",
            f"Create a new variant: tondo models compress {teacher.name} --register",
        )
    package = platform.package(teacher.digest)
    return build_student(model, teacher.version, package)


@contextmanager
def restore_code(platform: MetadataStores, version: ModelVersion) -> Iterator[Path]:
    """Yields the original model file, from the stored code, a commit or an unchanged folder."""
    lineage = version.lineage
    if "bundle" in version.inputs and (stored_file := _stored_code(platform, version)):
        yield stored_file
        return
    file = model_file(platform, version.family, uploaded_project(platform.home, lineage.run_id))
    project = find_import_roots(file)[1]
    with tempfile.TemporaryDirectory(prefix="tondo-rebuild-") as folder:
        if (
            lineage.commit
            and not lineage.dirty
            and _extract_commit(project, lineage.commit, folder)
        ):
            path = Path(folder) / file.relative_to(project)
            if path.exists() and folder_digest(path.parent) == lineage.code_digest:
                yield path
                return
        if folder_digest(file.parent) != lineage.code_digest:
            if stored_file := _stored_code(platform, version):
                yield stored_file
                return
            reason = "was not committed" if lineage.dirty else f"is not in commit {lineage.commit}"
            raise _missing_input_error(
                version,
                f"{file.parent} has changed, and the original code {reason}",
                "Apply or commit the model's code before training.",
            )
        yield file


def _stored_code(platform: MetadataStores, version: ModelVersion) -> Path | None:
    """Returns the code that the version's family had when it had the version's definition."""
    with platform.catalog() as catalog:
        families = [*catalog.replaced("ModelFamily"), *catalog.resources("ModelFamily")]
    bundle, described = version.inputs.get("bundle"), version.inputs.get("described")
    for family in reversed([f for f in families if f.name == version.family and "code" in f.spec]):
        code = family.spec["code"]
        is_same = code["digest"] == bundle if bundle else family.spec.get("definition") == described
        if is_same and platform.code_store().has(code["digest"]):
            return stored_model_file(platform, code, family.project)
    return None


def _extract_commit(project: Path, commit: str, folder: str) -> bool:
    """Extracts the project at a commit into a folder; returns False if Git fails."""
    command = ["git", "-C", str(project), "archive", "--format=tar", commit, "."]
    try:
        process = subprocess.run(command, capture_output=True, check=True, timeout=60)
    except OSError, subprocess.SubprocessError:
        return False
    with tarfile.open(fileobj=io.BytesIO(process.stdout)) as archive:
        archive.extractall(folder, filter="data")
    return True


def _restore_rows(platform: OfflineStores, version: ModelVersion, folder: Path) -> Path:
    """Returns the path of the version's training rows, rejoining them if the file is missing."""
    set_id = version.lineage.training_set
    if not set_id:
        served_path = platform.home.training / version.lineage.run_id / SERVED_FEATURES_FILE
        if served_path.exists():
            return served_path
        raise _missing_input_error(
            version,
            f"the file containing its served rows is missing: {served_path}",
            "Retrain the model.",
        )
    try:
        training_set = load_training_set(platform.home.training_sets / set_id)
    except NotFound:
        raise _missing_input_error(
            version, f"its training set {set_id} is missing", "Retrain the model."
        ) from None
    if training_set.erased:
        raise Conflict(
            f"{version.name} cannot be rebuilt: rows or source events in its training set {set_id} "
            "were erased",
            "Retrain the model on the remaining data.",
        )
    if training_set.path.exists() and file_digest(training_set.path) == training_set.digest:
        return training_set.path
    rebuild_set(training_set, folder / "data.parquet", create_local_join(platform.lake()))
    return folder / "data.parquet"


def _restore_plan(platform: MetadataAndLake, version: ModelVersion, file: Path) -> ServicePlan:
    """Loads the version's service plan from its package, or else from the project's definitions."""
    try:
        return platform.package(version.digest).manifest.full_plan
    except NotFound, DamagedData:
        # The project may no longer have a function's code or files, but the store does. And a
        # model's stored code is not where its features are defined.
        is_stored = is_stored_code(file)
        with suppress(NotFound):
            folder = platform.home.training_sets / version.lineage.training_set
            plan: ServicePlan = from_data(load_training_set(folder).plan)
            is_complete = plan.name == version.service and "item" not in version.inputs
            if is_complete and (is_stored or code_digests(plan)):
                return plan
        project, views = find_import_roots(file)[1], platform.all_view_versions()
        library = (
            platform.library() if is_stored else load_library(project, views, may_be_stored=True)
        )
        plan = resolve(platform.with_table_schemas(library), version.service)
    fingerprints = {view_plan.role: view_plan.view.fingerprint for view_plan in plan.views}
    changed_views = [
        name
        for name, digest in version.lineage.features.items()
        if fingerprints.get(name) != digest
    ]
    if changed_views:
        raise _missing_input_error(
            version,
            f"the model package is missing, and {', '.join(changed_views)} has been redefined",
            "Restore the package, or the definitions that the version was trained with.",
        )
    return plan


def rebuild(platform: Platform, version: ModelVersion, advance: ProgressCallback) -> RebuiltModel:
    """Retrains a version and verifies its package digest. A missing package is restored.

    Raises DamagedData if the result differs, as well as the errors of ``restore_run_inputs``.
    """
    advance("load inputs", 0, 0)
    with restore_run_inputs(platform, version) as run, retraining_slot(platform, version, run):
        ports = RunPorts(
            MemoryGallery(platform.clock),
            platform.artifacts(),
            create_trainer(platform, run.model, platform.cluster()),
            platform.clock,
            lambda progress: advance(progress.step, progress.done, progress.total),
        )
        inputs = RunInputs(run.folder.name, {version.service: run.frame}, run.folder, CodeState(""))
        with (
            trust_probes(version.framework != "python"),
            reuse_fallback_reason(_fallback_reason(platform, version)),
            rebuild_mode(),
        ):
            stepper = run_steps(run.model, inputs, ports, "assemble")
            package = stepper.outputs["assemble"].value
            if run.model.refits_all:
                package = refit_on_all_rows(stepper).package
        if run.model.candidates:
            package = _restore_candidates(platform, version, run, package)
        if package.digest != version.digest:
            package = without_rounding_check(package)
        if package.digest != version.digest and not run.model.candidates:
            package = with_legacy_baseline(package, stepper.outputs["prepare"].value)
        if package.digest != version.digest:
            raise _digest_mismatch_error(platform, version, package)
        was_lost = version.digest not in ports.artifacts
        ports.artifacts.put(package.path)
    if version.pruned_at is not None:
        with control(platform, "tondo models rebuild") as control_service:
            gallery = ControlledGallery(platform, control_service)
            gallery.restore(version.family, version.version, actor=whoami())
    return {"version": version.name, "digest": version.digest, "restored": was_lost}


def _restore_candidates(
    platform: MetadataStores, version: ModelVersion, run: RecordedRun, package: Package
) -> Package:
    towers = version.inputs.get("towers", "")
    recommender = load_recommender(platform, run.model, run.service, run.file, towers)
    return add_candidates(package, recommender.plan, recommender.towers)


def _fallback_reason(platform: MetadataStores, version: ModelVersion) -> str:
    """Returns the stored reason that a version's estimator was not converted, or ""."""
    if version.framework != "python":
        return ""
    try:
        package = platform.package(version.digest)
    except NotFound, DamagedData:
        return ""
    return str(read_metadata(package.path / FILES["python"]).get("why", ""))


def _digest_mismatch_error(
    platform: MetadataStores, version: ModelVersion, new_package: Package
) -> DamagedData:
    recorded_env = version.lineage.environment
    current_env = library_versions(*recorded_env)
    # Ignore libraries that were not recorded, since their earlier versions are unknown.
    env_changes = [
        f"{name} {recorded_env[name]} → {current_env.get(name, 'missing')}"
        for name in sorted(recorded_env)
        if recorded_env[name] != current_env.get(name)
    ]
    digest_note = f"{version.digest[:12]}…, but the rebuild produced {new_package.digest[:12]}…"
    prediction_note = _prediction_difference(platform, version, new_package)
    return DamagedData(
        f"{version.name} has the digest {digest_note}{prediction_note}",
        f"These libraries have changed since training: {', '.join(env_changes)}."
        if env_changes
        else "No recorded library has changed. A different CPU or thread count can affect "
        "rounding. Also check for changes to Tondo, other libraries, or code outside the "
        "model's folder.",
    )


def _prediction_difference(
    platform: MetadataStores, version: ModelVersion, new_package: Package
) -> str:
    """Describes how much the predictions differ, or returns "" if that is unknown."""
    try:
        stored_samples = platform.package(version.digest).samples()
    except NotFound, DamagedData:
        return ""
    max_difference = difference_from_recorded(
        recorded_scores(stored_samples), recorded_scores(new_package.samples())
    )
    if not math.isfinite(max_difference):
        return ""
    rows = f"; predictions on {stored_samples.num_rows} sample rows"
    if max_difference <= RECORDED_TOLERANCE:
        return f"{rows} are the same up to rounding"
    return f"{rows} differ by up to {max_difference:.2g}"
