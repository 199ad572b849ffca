"""Trains a model, in this process or as a Ray job."""

from __future__ import annotations

import shutil
from contextlib import nullcontext, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from tondo.app.access.roles import Identity, caller
from tondo.app.catalog.documents import serialize_status
from tondo.app.catalog.run_phases import FAILED, PENDING, job_id_for_run
from tondo.app.catalog.run_status import build_run_status, failure_detail
from tondo.app.control.client import Control, control
from tondo.app.errors import (
    AppError,
    BadInput,
    Cancelled,
    Conflict,
    NotFound,
    TondoError,
    Unavailable,
)
from tondo.app.installation.cluster import in_ray_job
from tondo.app.installation.compose import Platform
from tondo.app.installation.current_user import whoami
from tondo.app.installation.jobs import ray_jobs
from tondo.app.installation.jobs.files import latest_progress, read_error, write_error
from tondo.app.installation.jobs.submitters import (
    AUTOMATION_PREFIXES,
    current_job_id,
    resolve_submitter,
    submitter_variables,
)
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.installation.stores.installation import Installation
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.models.runs.results import TrainingResult
from tondo.app.models.runs.service import run_folder
from tondo.app.models.runs.service.checking.run import CheckRun
from tondo.app.models.runs.service.drafts import load_drafts
from tondo.app.models.runs.service.model_files import (
    applied_model_file,
    copy_to_run,
    find_family,
    find_project_dir,
    latest_uploaded_project,
    load_model_and_code,
    model_file,
    production_model_file,
    uploaded_project,
)
from tondo.app.models.runs.service.project_edits import check_applied_definition
from tondo.app.models.runs.service.promoting import promote_trained
from tondo.app.models.runs.service.request import (
    RunRequest,
    TuningOptions,
    load_run_request,
    new_check_request,
    new_run_id,
    save_run_request,
)
from tondo.app.models.runs.service.run import Run
from tondo.app.models.runs.service.runs import load_training_result, record_run
from tondo.app.models.runs.service.trainers import with_import_metadata
from tondo.app.models.runs.service.training_quota import check_training_quota, training_slot
from tondo.app.models.runs.service.training_slots import admission_lock
from tondo.app.operations.project_lookup import family_project
from tondo.app.projects.apply import load_model, parse_training_settings
from tondo.features.system.progress import ProgressCallback
from tondo.features.system.project_folders import model_files
from tondo.training.canvas import CanvasModel, Resources
from tondo.training.checkout import read_checkout
from tondo.training.gallery import ModelVersion

_MAX_LOCAL_ROWS = 1_000_000
_TRIALS_FILE, _RESULT_FILE = "search/trials.jsonl", "result.json"
_NICENESS = 10
"""Training yields the CPU to predictions on the same machine."""
_JOB_MODULE = "tondo.app.models.runs.commands.training_job"
"""The entry point of training jobs, whose logs match the output of ``tondo train``."""


def submit_and_wait(
    platform: Platform, request: RunRequest, on_progress: ProgressCallback
) -> TrainingResult:
    """Submits a training job to Ray and waits for it. Raises the job's error on failure.

    Cancels the run if this process is interrupted.
    """
    request = replace(request, run_id=request.run_id or new_run_id(request.family))
    try:
        start(platform, resolve_project(platform, request))
        return follow(platform, request.run_id, on_progress)
    except KeyboardInterrupt:
        run_folder.claim_outcome(platform.home.training / request.run_id, whoami())
        raise


def resolve_project(platform: MetadataStores, request: RunRequest) -> RunRequest:
    """Returns the request with the model's project filled in, if it needs one. Raises NotFound."""
    if request.uses_applied_code:
        return request
    if (upload_dir := _uploaded_project(platform, request)) is not None:
        return replace(request, project=upload_dir)  # without running its code in this process
    file = model_file(platform, request.family, request.project)
    return replace(request, project=find_project_dir(file))


def _uploaded_project(platform: MetadataStores, request: RunRequest) -> Path | None:
    """Returns the stored or uploaded project, or None if the code is available locally.

    Uploaded code is only executed in Ray jobs.
    """
    if request.project is not None or model_files(Path.cwd()):
        return None
    family = find_family(platform, request.family)
    if family and "code" in family.spec and not family.origin:
        return find_project_dir(production_model_file(platform, request.family))
    return latest_uploaded_project(platform, request.family)


def start(platform: Platform, request: RunRequest) -> None:
    """Submits a run as a Ray job. The request needs a run ID, and a project or the applied code."""
    cluster = platform.cluster()
    if cluster is None:
        raise Unavailable(
            f"the platform at {platform.home.root} is down",
            "Start it with tondo up, or train in this process with --local.",
        )
    folder, job_id = platform.home.training / request.run_id, job_id_for_run(request.run_id)
    metadata = {"model": request.family, "run": request.run_id}
    metadata |= (
        {ray_jobs.PARENT_METADATA_KEY: parent_job} if (parent_job := current_job_id()) else {}
    )
    env_vars = _identity_env_vars(platform, request)
    with admission_lock(platform.home):
        check_training_quota(platform, request.family, request.run_id)
        save_run_request(folder, replace(request, by=request.by or whoami()))
        ray_jobs.submit(
            cluster,
            job_id,
            [str(folder)],
            metadata,
            niceness=_NICENESS,
            module=_JOB_MODULE,
            variables=env_vars,
            is_chore=False,
        )
    _record_pending(platform, request)


def _record_pending(platform: MetadataAndLake, request: RunRequest) -> None:
    """Records a run as pending, so a failure is visible even if its job never starts."""
    with platform.catalog() as catalog:
        if catalog.find("Run", request.run_id) is not None:  # as for schedules and retries
            return
    detail = {"by": request.by or whoami()}
    status = build_run_status(PENDING, "waiting for the job to start", platform.clock.now(), detail)
    run = {"name": request.run_id, "spec": request.spec(job_id_for_run(request.run_id))}
    # The job is submitted, so an error would wrongly tell the caller that nothing was started.
    with (
        suppress(Unavailable),
        control(platform, f"tondo train {request.family}") as control_service,
    ):
        control_service.ask("accept_run", {**run, "status": serialize_status(status)})


def _identity_env_vars(platform: MetadataStores, request: RunRequest) -> dict[str, str]:
    """Returns environment variables that give the model's code the requester's identity."""
    if platform.settings.http.api == "off":  # then there are no teams, and no API to call
        return {}
    identity = (
        Identity(request.by, {}) if request.by.startswith(AUTOMATION_PREFIXES) else caller.get()
    )
    submitter = resolve_submitter(platform, identity, family_project(platform, request.family))
    return submitter_variables(submitter and replace(submitter, job=job_id_for_run(request.run_id)))


def local_training_reason(platform: MetadataAndLake, request: RunRequest) -> str:
    """Returns the reason to train in this process, which avoids a Ray job's startup time.

    Returns "" to use a job: for large data, or if the model requests workers or other resources.
    """
    if (upload := _uploaded_project(platform, request)) is not None:
        is_applied = read_checkout(upload).bundle
        return "the platform is down" if is_applied and platform.cluster() is None else ""
    file = model_file(platform, request.family, request.project)
    if platform.cluster() is None:
        return "the platform is down"
    model = load_model(file)
    if model.framework == "language":  # only a job can resume from its checkpoints
        return ""
    rows = sum(size.rows for size in platform.table_sizes().values())
    if rows > _MAX_LOCAL_ROWS or model.resources != Resources() or model.step_resources:
        return ""
    return f"the lake has only {rows:,} rows"


def start_or_run_locally(platform: Platform, request: RunRequest) -> None:
    """Starts a run in the background, or trains in this process if the platform is down."""
    if platform.cluster() is None:
        run_in_process(platform, request, lambda step, done, total: None)
    else:
        start(platform, resolve_project(platform, request))


def submit_unless_active(platform: Platform, request: RunRequest) -> None:
    """Submits a run as a Ray job, unless that job is already active."""
    cluster, job_id = platform.cluster(), job_id_for_run(request.run_id)
    if cluster is not None:
        if job_id in ray_jobs.unfinished_jobs(cluster):
            return
        ray_jobs.delete_job(cluster, job_id)  # Ray rejects the name of a finished job
    start(platform, resolve_project(platform, request))


def follow(platform: Installation, run_id: str, on_progress: ProgressCallback) -> TrainingResult:
    """Waits for a run's Ray job and returns the result. Raises the run's error on failure."""
    cluster = platform.cluster()
    if cluster is None:
        raise Unavailable(f"the platform at {platform.home.root} is down", "Start it: tondo up")
    folder = platform.home.training / run_id

    def relay_progress() -> None:
        if progress := latest_progress(folder):
            on_progress(*progress)

    try:
        ray_jobs.wait_for_job(cluster, job_id_for_run(run_id), relay_progress)
    except AppError as error:
        if run_folder.read_canceling_user(folder):
            raise Cancelled(error.what, error.hint) from None
        raise read_error(folder) or error from None
    return load_training_result(folder)


def run_accepted(platform: Platform, run_id: str, advance: ProgressCallback) -> None:
    """Executes a run that was accepted for this process. One that cannot start leaves nothing."""
    folder = platform.home.training / run_id
    try:
        run_in_process(platform, load_run_request(folder), advance)
    except TondoError:
        with platform.catalog() as catalog:
            if catalog.find("Run", run_id) is None:
                shutil.rmtree(folder, ignore_errors=True)
        raise


def run_in_process(
    platform: Platform, request: RunRequest, advance: ProgressCallback, outer: Control | None = None
) -> TrainingResult:
    """Executes a run in this process. Only Ray jobs and imports use cluster workers.

    A run inside another gets the ``outer`` one's connection, and shares its slot.
    """
    try:
        file = (
            production_model_file(platform, request.family)
            if request.uses_applied_code
            else model_file(platform, request.family, request.project)
        )
        drafts = load_drafts(platform.home.training / request.run_id) if request.draft else []
        model, code = load_model_and_code(platform, file, drafts)
        if request.uses_applied_code or code.bundle:
            check_applied_definition(platform, model.family, code)
        model = model.with_settings(parse_training_settings(request.settings))
    except TondoError as error:
        if in_ray_job() and request.run_id:  # otherwise only the job log has the error
            write_error(platform.home.training / request.run_id, error)
            detail = {"by": request.by, **failure_detail(error)}
            status = build_run_status(FAILED, error.what, platform.clock.now(), detail)
            with control(platform, f"tondo train {request.family}") as control_service:
                record_run(control_service, request.run_id, request.spec(current_job_id()), status)
        raise
    model = (
        model
        if request.file is None
        else with_import_metadata(model, request.file, request.learned_until)
    )
    request = replace(request, run_id=request.run_id or new_run_id(request.family))
    folder = platform.home.training / request.run_id
    cluster = platform.cluster() if in_ray_job() or request.file else None
    if cluster is None and in_ray_job():
        raise Unavailable(
            f"this job is not running on the cluster that belongs to {platform.home.root}",
            "Set TONDO_HOME in the job's runtime environment.",
        )
    if code.bundle and cluster and not cluster.is_managed and not platform.exchange():
        file = copy_to_run(platform.home, file, request.run_id)  # the workers share only the home
    who = f"tondo train {request.family}"
    with (
        nullcontext() if outer else training_slot(platform, model.family, request.run_id),
        nullcontext(outer) if outer else control(platform, who) as control_service,
    ):
        save_run_request(folder, request)
        run = _run_type(request, model)(
            platform, request, model, file, cluster, control_service, advance, code, drafts=drafts
        )
        measure = partial(check_in_process, platform, advance, by=request.by, outer=control_service)
        promote = partial(promote_trained, platform, request, control_service, measure)
        with run_folder.hold_run_lock(folder):
            return replace(run, promote=promote if request.promote else None).recorded()


def check_request(
    platform: MetadataStores, version: ModelVersion, predecessor: ModelVersion | None, by: str = ""
) -> RunRequest:
    """Without an applied model, as for a notebook's drafts, a version's own upload is used."""
    request = new_check_request(version, predecessor, by)
    family = version.family
    if applied_model_file(platform, family) or latest_uploaded_project(platform, family):
        return request
    return replace(request, project=uploaded_project(platform.home, version.lineage.run_id))


def check_in_process(
    platform: Platform,
    advance: ProgressCallback,
    version: ModelVersion,
    predecessor: ModelVersion | None,
    run: str = "",
    *,
    by: str = "",
    outer: Control | None = None,
) -> None:
    """A ``Measure`` for a process that may run a model's code. It joins no other ``run``."""
    run_in_process(platform, check_request(platform, version, predecessor, by), advance, outer)


def _run_type(request: RunRequest, model: CanvasModel) -> type[Run]:
    if request.check and model.framework == "language":
        from tondo.app.models.runs.service.checking.language import LanguageCheckRun

        return LanguageCheckRun
    if request.check:
        return CheckRun
    if model.framework == "language":
        from tondo.app.models.runs.service.language.run import LanguageRun

        return LanguageRun
    if request.backtest is None:
        return Run
    from tondo.app.models.runs.service.backtesting.run import BacktestRun

    return BacktestRun


def resume_search(platform: Installation, request: RunRequest) -> RunRequest:
    """Reopens the family's last interrupted search and returns its original request.

    Raises NotFound if no search was interrupted, Conflict if it is still running, and BadInput if
    the request sets other options.
    """
    if request != RunRequest(request.family, {}, search=TuningOptions()):
        raise BadInput(
            "an interrupted search must be resumed with its original options",
            "Remove all options except --resume.",
        )
    trial_logs = platform.home.training.glob(f"{request.family}-*/{_TRIALS_FILE}")
    folder = max((path.parents[1] for path in trial_logs), default=None)  # names contain the time
    if folder is None or (folder / _RESULT_FILE).exists():
        raise NotFound(
            f"no interrupted search found for {request.family}",
            "Remove --resume to start a new search.",
        )
    if run_folder.is_run_active(folder):
        raise Conflict(
            f"{folder.name} is still running", f"Follow it: tondo runs follow {folder.name}"
        )
    cluster = platform.cluster()
    if cluster is not None:
        ray_jobs.delete_job(cluster, job_id_for_run(folder.name))
    run_folder.reopen(folder)
    return load_run_request(folder)
