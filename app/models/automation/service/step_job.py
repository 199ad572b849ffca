"""Runs a schedule's function in a Ray job of its project."""

from __future__ import annotations

import inspect
import os
import sys
from dataclasses import dataclass, replace
from importlib import import_module
from pathlib import Path

from tondo.app.access.roles import Identity
from tondo.app.installation.compose import Platform, platform_at
from tondo.app.installation.jobs import ray_jobs
from tondo.app.installation.jobs.outcomes import JobOutcome, get_job_outcome
from tondo.app.installation.jobs.submitters import resolve_submitter, submitter_variables
from tondo.app.models.runs import job_admission
from tondo.app.times import parse_time
from tondo.features.derived.bundle_setup import activate_bundle, bundle_variables
from tondo.features.user_code.locations import register_store
from tondo.features.values.timestamps import from_epoch_micros

_NICENESS = 10
"""Predictions on the same nodes come first."""


@dataclass(frozen=True, slots=True)
class RaySteps:
    """Starts and tracks the jobs of the schedules that have ``run``."""

    platform: Platform

    def start(self, name: str, *due: str) -> bool:
        """Submits a schedule's job. Returns False if it must wait, and raises if over its quota."""
        platform, job_id = self.platform, f"step-{name}"
        cluster = platform.cluster()
        if not cluster or platform.home.handover.exists():
            return False
        if not ray_jobs.try_delete_job(cluster, job_id):
            return False
        with platform.catalog() as catalog:
            schedule = catalog.get("Schedule", name).resource
        submitter = resolve_submitter(platform, Identity(schedule.address, {}), schedule.project)
        with job_admission(platform, schedule.project):
            ray_jobs.submit(
                cluster,
                job_id,
                [str(platform.home.root), schedule.spec["code"]["digest"], *due],
                {ray_jobs.PROJECT_METADATA_KEY: schedule.project},
                niceness=_NICENESS,
                module=__name__,
                variables=submitter_variables(submitter and replace(submitter, job=job_id)),
                is_chore=False,
            )
        return True

    def outcome(self, name: str) -> JobOutcome | None:
        """Returns the outcome of a schedule's latest job, or None if unfinished."""
        cluster = self.platform.cluster()
        return None if cluster is None else get_job_outcome(cluster, f"step-{name}")


def main(home: str, digest: str, due: str) -> None:
    """Calls the stored function, with the time at which it was due if it has a parameter."""
    register_store(platform_at(Path(home)).code_store().location)
    os.environ.update(bundle_variables(digest))
    module, _, name = activate_bundle().partition(":")
    function = getattr(import_module(module), name)
    function(*[from_epoch_micros(parse_time(due))][: len(inspect.signature(function).parameters)])


if __name__ == "__main__":
    main(*sys.argv[1:])
