"""Derives one table in a Ray job, which reports to its caller through files in a folder."""

from __future__ import annotations

import logging
import shutil
import sys
from contextlib import nullcontext, suppress
from dataclasses import replace
from pathlib import Path
from secrets import token_hex

import orjson

from tondo.app.access.roles import Identity, caller
from tondo.app.data.derived.results import DerivedTable
from tondo.app.data.derived.service.table_run import TableRun, derive_table, source_project
from tondo.app.errors import AppError, Unavailable
from tondo.app.installation import entry_point
from tondo.app.installation.cluster import Cluster
from tondo.app.installation.compose import Platform, platform_at
from tondo.app.installation.home import Home
from tondo.app.installation.jobs import files, ray_jobs
from tondo.app.installation.jobs.submitters import (
    current_job_id,
    resolve_submitter,
    submitter_variables,
)
from tondo.app.models.runs import job_admission
from tondo.app.terminal.progress import ProgressLogger
from tondo.features.derived.leaks import report  # noqa: F401  read_error must know its errors
from tondo.features.derived.resource_watch import WAITING
from tondo.features.findings.reporting import FindingRules, finding_rules
from tondo.features.system.fast_imports import collect_garbage_rarely
from tondo.features.system.progress import ProgressCallback

_NICENESS = 10
"""Predictions on the same nodes come first."""
_log = logging.getLogger("tondo.derive")


def job_folders(home: Home) -> Path:
    """Returns the parent of the jobs' folders. An error that is left in one may show a row."""
    return home.run / "derived-jobs"


def derive_in_job(
    platform: Platform, cluster: Cluster, run: TableRun, on_progress: ProgressCallback
) -> DerivedTable:
    """Submits a job for the source's project, and returns its result or raises its error."""
    job_id = f"derived-{run.source}-{token_hex(4)}"
    folder = job_folders(platform.home) / job_id
    folder.mkdir(parents=True)
    logged_waits: set[str] = set()

    def report_progress() -> None:
        step, completed_count, total = files.latest_progress(folder) or ("starting a job", 0, 0)
        on_progress(step, completed_count, total)
        if step.startswith(WAITING) and step not in logged_waits:  # a schedule has no progress bar
            logged_waits.add(step)
            _log.warning("source %s is %s", run.source, step)

    try:
        _submit(platform, cluster, run, job_id)
        try:
            ray_jobs.wait_for_job(cluster, job_id, report_progress)
        except AppError as error:  # without an error file, the job was killed
            raise files.read_error(folder) or Unavailable(error.what, error.hint) from None
        except KeyboardInterrupt:
            ray_jobs.stop(cluster, job_id)
            raise
        with suppress(Unavailable):
            ray_jobs.delete_succeeded_jobs(cluster, __name__)
        result: DerivedTable = files.read_result(folder)
        return result
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def _submit(platform: Platform, cluster: Cluster, run: TableRun, job_id: str) -> None:
    project, parent_job = source_project(platform, run.source), current_job_id()
    # Unattended code gets a developer's role in its project, like that of a scheduled training.
    is_automatic = entry_point.is_background or run.is_erasure
    identity = Identity(f"Source/{run.source}", {}) if is_automatic else caller.get()
    options = orjson.dumps(replace(run, is_automatic=is_automatic)).decode()
    submitter = resolve_submitter(platform, identity, project)
    with nullcontext() if run.is_erasure else job_admission(platform, project, parent_job):
        ray_jobs.submit(
            cluster,
            job_id,
            [str(platform.home.root), job_id, options],
            {ray_jobs.PROJECT_METADATA_KEY: project, ray_jobs.PARENT_METADATA_KEY: parent_job},
            niceness=0 if run.is_erasure else _NICENESS,  # loads and joins wait for an erasure
            module=__name__,
            variables=submitter_variables(submitter and replace(submitter, job=job_id)),
            is_chore=entry_point.is_background,
        )


def main(home: str, job_id: str, options: str) -> int:
    """Runs the job, and returns its exit code."""
    platform = platform_at(Path(home))
    folder, run = job_folders(platform.home) / job_id, TableRun(**orjson.loads(options))
    log_progress = ProgressLogger(f"derive {run.source}", is_timed=True)

    def report_progress(step: str, completed_count: int, total: int) -> None:
        files.write_progress(folder, step, completed_count, total)
        log_progress(step, completed_count, total)

    # The job's folder is not the user's, and a schedule's errors go to a log.
    finding_rules.set(FindingRules(reads_project_file=False, quotes_rows=not run.is_automatic))
    try:
        result = derive_table(platform, run, report_progress)
    except Exception as error:
        files.write_error(folder, error)  # not to the log, which an erasure cannot clean
        return 1
    files.write_result(folder, result)
    return 0


if __name__ == "__main__":
    collect_garbage_rarely()
    sys.exit(main(*sys.argv[1:]))
