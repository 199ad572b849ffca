"""The schemas of the job routes match the installed version of Ray."""

from __future__ import annotations

import pytest
from ray.dashboard.modules.job import common
from ray.dashboard.modules.version import VersionResponse
from ray.job_submission import DriverInfo, JobDetails

from tondo.app.api.results import ray_jobs


@pytest.mark.parametrize(
    ("declared", "original"),
    [
        (ray_jobs.RayVersion, VersionResponse),
        (ray_jobs.RayJobDetails, JobDetails),
        (ray_jobs.RayJobDriver, DriverInfo),
        (ray_jobs.SubmittedRayJob, common.JobSubmitResponse),
        (ray_jobs.RayJobLogs, common.JobLogsResponse),
        (ray_jobs.StoppedRayJob, common.JobStopResponse),
        (ray_jobs.DeletedRayJob, common.JobDeleteResponse),
    ],
)
def test_forwarded_responses_have_the_same_fields_as_in_ray(declared: type, original: type) -> None:
    assert declared.__annotations__.keys() == original.__annotations__.keys()
