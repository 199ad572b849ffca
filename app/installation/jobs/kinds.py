"""Commands and alert titles for each kind of background job."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from tondo.app.catalog.platform_parts import MAINTENANCE, ONLINE_STORE, SNAPSHOTS
from tondo.app.installation.jobs.records import JobKind


class JobDescription(NamedTuple):
    """A job kind's command and alert details; ``{}`` is a placeholder for the subject."""

    command: str
    resource: str
    title: str
    name: str = "{}"


JOB_KINDS: Mapping[JobKind, JobDescription] = {
    "experiment": JobDescription(
        "experiment adapt {}", "Experiment/{}", "adapting the traffic split"
    ),
    "maintain": JobDescription("lake maintain", MAINTENANCE, "lake maintenance", "lake"),
    "online-repair": JobDescription(
        "features repair", ONLINE_STORE, "repairing online views", "views"
    ),
    "rollout": JobDescription(
        "rollout check {}", "Deployment/{}", "comparing the rollout's outcomes"
    ),
    "snapshot": JobDescription("features snapshot", SNAPSHOTS, "the outage snapshot", "outages"),
}
