"""Platform access from inside a job, with the permissions of the job's submitter.

Operators' jobs have direct access. All other jobs use the control API, so its permission checks and
audit log apply to every operation, including operations added later.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any, NoReturn

from tondo.app.access.roles import ALL_PROJECTS, Identity, Role
from tondo.app.catalog.names import STORED
from tondo.app.client.connection import Connection
from tondo.app.client.http import HttpTransport
from tondo.app.client.local import LocalTransport
from tondo.app.client.store import Store
from tondo.app.client.transport import PlatformCommand
from tondo.app.errors import Usage
from tondo.app.installation.audit_log.record import audit_attempt
from tondo.app.installation.cluster import in_ray_job
from tondo.app.installation.compose import Platform, open_platform
from tondo.app.installation.current_project import detect_project
from tondo.app.installation.home import Home
from tondo.app.installation.jobs.ray_jobs import user_job_id
from tondo.app.installation.jobs.submitters import Submitter, job_token
from tondo.app.models.runs import RunMethods
from tondo.serving.errors import Forbidden


def open_in_job(
    submitter: Submitter, home: Path | None, config: Path | None, project: str = ""
) -> Store:
    """Implements ``tondo.open()`` inside a job.

    Raises Forbidden if a non-operator tries to open a different installation.
    """
    if is_operator(submitter):
        platform = local_platform(submitter, "tondo.open()", config, home)
        return operator_store(submitter, replace(platform, project=project or platform.project))
    if home is not None and os.path.realpath(home) != os.path.realpath(submitter.home):
        deny_operator_command(submitter, "tondo.open() with another home")
    return Store(JobTransport(submitter, project))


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


def operator_store(submitter: Submitter, platform: Platform) -> Store:
    """Returns a local client for an operator's job, which rechecks the role on every access."""

    def check_access() -> None:
        if not is_operator(submitter):
            deny_operator_command(submitter, "direct access to the platform")

    return Store(LocalTransport(lambda: platform, check_access))


class JobTransport(HttpTransport):
    """Calls the platform that runs this job as the job's submitter, and can read its files."""

    def __init__(self, submitter: Submitter, project: str = "") -> None:
        project = project or detect_project() or submitter.project
        super().__init__(Connection(submitter.url.rstrip("/"), job_token(), project))
        self._submitter = submitter

    def __repr__(self) -> str:
        return f"tondo.open() as {self._submitter.name}"

    def with_stored_names(self) -> JobTransport:
        return JobTransport(self._submitter, STORED)

    def direct_access(self, action: str) -> tuple[Platform, Identity]:
        from tondo.app.api.callers import Callers

        self._check_home(action, "Do this in the job's driver, without --entrypoint-* resources.")
        platform = _submitter_platform(self._submitter)
        caller = Callers(platform).authenticate_job(job_token())
        return platform, replace(caller, project=self.connection.project)

    def operate(self, command: PlatformCommand) -> None:
        deny_operator_command(self._submitter, f"tondo {command}")

    def _sends_working_directory(self, store: RunMethods, model: str) -> bool:
        return True

    def local_training_reason(
        self, model: str, request: Mapping[str, Any], project: str | Path | None
    ) -> str:
        """A Ray job's driver trains in its process, which already has the job's environment."""
        return "it is a Ray job" if in_ray_job() and _has_full_home(self._submitter) else ""

    def training_platform(self) -> Platform:
        self._check_home("train", "Train in a separate job: pass --job, or local=False.")
        return _submitter_platform(self._submitter)

    def _check_home(self, action: str, hint: str) -> None:
        if not _has_full_home(self._submitter):
            raise Usage(
                f"cannot {action} on this node: the platform's data is not stored here", hint
            )
