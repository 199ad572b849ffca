"""Platform access from inside a job, with the permissions of the job's submitter.

Operators' jobs have direct access. All other jobs use the control API, so its permission checks and
audit log apply to every operation, including operations added later.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, NoReturn, cast

from tondo.app.access.roles import ALL_PROJECTS, Identity, Role
from tondo.app.catalog.names import STORED
from tondo.app.client.local import Store
from tondo.app.client.remote import Remote
from tondo.app.errors import Usage
from tondo.app.installation.audit_log.record import audit_attempt
from tondo.app.installation.cluster import in_ray_job
from tondo.app.installation.compose import Platform, open_platform
from tondo.app.installation.current_project import detect_project
from tondo.app.installation.home import Home
from tondo.app.installation.jobs.ray_jobs import user_job_id
from tondo.app.installation.jobs.submitters import Submitter, job_token
from tondo.features.system.progress import ProgressCallback, ignore_progress
from tondo.features.system.project_folders import model_files
from tondo.serving.errors import Forbidden

if TYPE_CHECKING:
    from tondo.app.runs.results import FinishedRun
    from tondo.features.offline.training_set import TrainingSet


def open_in_job(
    submitter: Submitter, home: Path | None, config: Path | None, project: str = ""
) -> Store:
    """Implements ``tondo.open()`` inside a job.

    Raises Forbidden if a non-operator tries to open a different installation.
    """
    if is_operator(submitter):
        platform = local_platform(submitter, "tondo.open()", config, home)
        return OperatorStore(submitter, replace(platform, project=project or platform.project))
    if home is not None and os.path.realpath(home) != os.path.realpath(submitter.home):
        deny_operator_command(submitter, "tondo.open() with another home")
    return cast(Store, JobStore(submitter, project))  # it has the same methods


def local_platform(
    submitter: Submitter, command: str, config: Path | None = None, home: Path | None = None
) -> Platform:
    """Opens the platform for direct file and process access. Raises Forbidden for non-operators."""
    if not is_operator(submitter):
        deny_operator_command(submitter, command)
    return replace(open_platform(config, home), project=detect_project() or submitter.project)


def is_operator(submitter: Submitter) -> bool:
    """Returns whether the job was submitted by an operator who still has that role.

    Raises Unauthorized if the submitter's key has been revoked.
    """
    if not submitter.was_operator:
        return False
    from tondo.app.api.callers import Callers

    return (
        Callers(_submitter_platform(submitter))
        .authenticate_job(job_token())
        .may(Role.OPERATOR, ALL_PROJECTS)
    )


def deny_operator_command(submitter: Submitter, command: str) -> NoReturn:
    """Raises Forbidden for an operator-only command and records the attempt in the audit log."""
    error = Forbidden(
        f"{command} needs the operator role, and this job acts as {submitter.name}",
        "Ask an operator to do this.",
    )
    if not _has_full_home(submitter):
        raise error
    job = user_job_id(submitter.job) or "training"
    with audit_attempt(_submitter_platform(submitter), "Job", job, "run", command):
        raise error


def _submitter_platform(submitter: Submitter) -> Platform:
    return replace(open_platform(home=Path(submitter.home)), project=STORED)


def _has_full_home(submitter: Submitter) -> bool:
    """Returns whether this node has the full home directory rather than a partial copy."""
    home = Home(Path(submitter.home))
    return home.root.exists() and not home.copied.exists()


class OperatorStore(Store):
    """A local client for an operator's job. Rechecks the operator role on every access."""

    def __init__(self, submitter: Submitter, platform: Platform) -> None:
        self._submitter = submitter
        super().__init__(platform)

    @property
    def _platform(self) -> Platform:
        if not is_operator(self._submitter):
            deny_operator_command(self._submitter, "direct access to the platform")
        return self._opened

    @_platform.setter
    def _platform(self, platform: Platform) -> None:
        self._opened = platform

    def with_stored_names(self) -> Store:
        """Returns a client that takes stored names instead of project-relative names."""
        return OperatorStore(self._submitter, replace(self._platform, project=STORED))


class JobStore(Remote):
    """A control API client for the platform that runs this job, acting as the job's submitter."""

    def __init__(self, submitter: Submitter, project: str = "") -> None:
        super().__init__(submitter.url)
        project = project or detect_project() or submitter.project
        self._submitter = submitter
        self._connection = replace(self._connection, key=job_token(), project=project)

    def __repr__(self) -> str:
        return f"tondo.open() as {self._submitter.name}"

    def with_stored_names(self) -> JobStore:
        """Returns a client that takes stored names instead of project-relative names."""
        return JobStore(self._submitter, STORED)

    def up(self) -> None:
        """Raises Forbidden: only operators can start the platform."""
        deny_operator_command(self._submitter, "tondo up")

    def restart(self) -> None:
        """Raises Forbidden: only operators can restart the platform."""
        deny_operator_command(self._submitter, "tondo restart")

    def down(self) -> None:
        """Raises Forbidden: only operators can stop the platform."""
        deny_operator_command(self._submitter, "tondo down")

    def create_set(self, rows: Any, features: Any, **options: Any) -> TrainingSet:
        """Creates a training set with ``create_training_set`` and opens it for reading."""
        from tondo.app.data.service.retrieval import find_set

        self._check_home(
            "open a training set", "Use create_training_set(), or join() to fetch the rows."
        )
        set_id = self.create_training_set(rows, features, **options)["id"]
        return find_set(_submitter_platform(self._submitter).home, set_id)

    def _code_folder_to_upload(self, model: str, project: Path | None) -> Path | None:
        """Returns the code folder to upload, preferring the working directory to applied code."""
        return project or (Path.cwd() if model_files(Path.cwd()) else None)

    def _why_here(
        self, model: str, request: Mapping[str, Any], project: str | Path | None = None
    ) -> str:
        """Returns the reason to train in this process, or "" to submit a separate job.

        A Ray job's driver trains in process because it already has the job's environment.
        """
        return "it is a Ray job" if in_ray_job() and _has_full_home(self._submitter) else ""

    def _train_in_process(
        self,
        model: str,
        request: Mapping[str, Any],
        project: str | Path | None = None,
        advance: ProgressCallback = ignore_progress,
    ) -> FinishedRun:
        """Trains in this process, once the control API has accepted the request."""
        from tondo.app.runs.service.request import load_run_request
        from tondo.app.runs.service.training import run_in_process

        self._check_home("train", "Train in a separate job: pass --job, or local=False.")
        run = self.start_training(model, {**request, "inJob": True}, project)
        platform = _submitter_platform(self._submitter)
        run_in_process(platform, load_run_request(platform.home.training / run), advance)
        return self._to_finished_run(self.run(run))

    def _direct_access(self, action: str) -> tuple[Platform, Identity]:
        from tondo.app.api.callers import Callers

        self._check_home(action, "Do this in the job's driver, without --entrypoint-* resources.")
        platform = _submitter_platform(self._submitter)
        caller = Callers(platform).authenticate_job(job_token())
        return platform, replace(caller, project=self._connection.project)

    def _check_home(self, action: str, hint: str) -> None:
        if not _has_full_home(self._submitter):
            raise Usage(
                f"cannot {action} on this node: the platform's data is not stored here", hint
            )
