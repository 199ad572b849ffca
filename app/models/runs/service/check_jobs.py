"""Starts the runs that check versions. They execute a model's code, so the platform uses jobs."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from tondo.app.catalog.clearance import Clearance, Gatekeeper, pointer_targets
from tondo.app.catalog.deployment_status import VersionCandidate
from tondo.app.catalog.language_models import AdapterVersion
from tondo.app.catalog.resources import Resource
from tondo.app.catalog.run_phases import FAILED, PENDING, job_id_for_run
from tondo.app.catalog.run_status import build_run_status, failure_detail, final_status, save_run
from tondo.app.errors import TondoError
from tondo.app.installation.compose import Platform
from tondo.app.models.runs.service import training
from tondo.app.models.runs.service.request import RunRequest, new_check_request
from tondo.features.system.progress import ignore_progress
from tondo.training.gallery import ModelVersion


def check_and_wait(
    platform: Platform, version: ModelVersion, predecessor: ModelVersion | None, run: str
) -> None:
    """A ``Measure`` for a command, which may be running in the platform's own process."""
    if platform.cluster() is None:
        training.check_in_process(platform, ignore_progress, version, predecessor)
    elif run:
        training.follow(platform, run, ignore_progress)
    else:
        request = training.check_request(platform, version, predecessor)
        training.submit_and_wait(platform, request, ignore_progress)


@dataclass(frozen=True, slots=True)
class BackgroundChecks:
    """Answers for the control loop, which cannot wait. ``start`` submits a run as a job."""

    keeper: Gatekeeper
    start: Callable[[RunRequest], None]

    def __call__(
        self, version: ModelVersion, predecessor: ModelVersion | None, targets: Sequence[str]
    ) -> Clearance:
        """Starts the check on behalf of the first target, if it is missing."""
        clearance = self.keeper.ask(version, predecessor, targets)
        if clearance.state != "unchecked":
            return clearance
        request, catalog = new_check_request(version, predecessor, targets[0]), self.keeper.catalog
        now, name = self.keeper.clock.now(), request.run_id
        status = build_run_status(PENDING, "the job is starting", now, {"by": request.by})
        run = save_run(catalog, name, request.spec(job_id_for_run(name)), status)
        try:
            self.start(request)
        except TondoError as error:
            status = final_status(run, FAILED, error.what, now, **failure_detail(error))
            catalog.set_status("Run", name, status)
            return self.keeper.ask(version, predecessor, targets)
        return Clearance("running", f"{version.name} is being checked", name)

    def for_resource(
        self, resource: Resource, number: int, serving: VersionCandidate | AdapterVersion | None
    ) -> Clearance:
        """Answers for a deployment or an adapter, and the version that it serves."""
        version = self.keeper.gallery.get(resource.spec["family"], number)
        predecessor = self.keeper.predecessor(version, serving)
        return self(version, predecessor, pointer_targets(resource))
