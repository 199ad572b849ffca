"""Response types for the proxied Ray Jobs API."""

from typing import Any, NotRequired, TypedDict

from pydantic import ConfigDict, with_config


class RayVersion(TypedDict):
    """Ray's version information. ``version`` is the Jobs API version."""

    version: str
    ray_version: str
    ray_commit: str
    session_name: str


class RayJobDriver(TypedDict):
    """The process that runs a job's entrypoint."""

    id: str
    node_ip_address: str
    pid: str


@with_config(ConfigDict(extra="allow"))
class RayJobDetails(TypedDict):
    """A Ray job's details. Timestamps are in milliseconds since the Unix epoch.

    ``runtime_env`` is empty unless the caller owns the job's project, since it may contain secrets.
    """

    type: str
    job_id: NotRequired[str | None]
    submission_id: str | None
    driver_info: NotRequired[RayJobDriver | None]
    status: str
    entrypoint: str
    message: NotRequired[str | None]
    error_type: NotRequired[str | None]
    start_time: NotRequired[int | None]
    end_time: NotRequired[int | None]
    metadata: dict[str, str] | None
    runtime_env: dict[str, Any] | None
    driver_agent_http_address: NotRequired[str | None]
    driver_node_id: NotRequired[str | None]
    driver_exit_code: NotRequired[int | None]


class SubmittedRayJob(TypedDict):
    """The id of a new job; ``job_id`` is Ray's deprecated name for ``submission_id``."""

    job_id: str
    submission_id: str


class RayJobLogs(TypedDict):
    """A job's standard output and standard error so far."""

    logs: str


class StoppedRayJob(TypedDict):
    """The result of stopping a job. ``stopped`` is false if the job had already finished."""

    stopped: bool


class DeletedRayJob(TypedDict):
    """The result of deleting a finished job."""

    deleted: bool
