"""Points the clients for jobs and state to a dashboard."""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping
from traceback import walk_stack
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    pass


def build_cluster_info(
    url: str, headers: Mapping[str, str], metadata: Mapping[str, str] | None
) -> Any:
    """Builds the ``ClusterInfo`` that Ray's job client expects from a custom address module.

    Ray keeps this protocol for hosted clusters, but does not document it.
    """
    from ray.dashboard.modules.dashboard_sdk import ClusterInfo

    return ClusterInfo(url, metadata=dict(metadata or {}), headers=dict(headers))


def job_client(dashboard_url: str) -> Any:
    """Connects a Ray job client to a dashboard. Raises OSError or RuntimeError on failure."""
    from ray.job_submission import JobSubmissionClient

    client = _create_pinned_client(JobSubmissionClient, dashboard_url)
    client._check_connection_and_version(min_version="2.0")
    return client


def list_actors(dashboard_url: str, limit: int) -> list[Any]:
    """Lists actor states from this dashboard, ignoring Ray's address environment variables."""
    from ray.util.state.api import StateApiClient
    from ray.util.state.common import ListApiOptions, StateResource

    client, options = (
        _create_pinned_client(StateApiClient, dashboard_url),
        ListApiOptions(limit=limit),
    )
    return list(client.list(StateResource.ACTORS, options, raise_on_missing_output=False))


def _create_pinned_client(client_class: type, dashboard_url: str) -> Any:
    """Creates a Ray client that is pinned to a dashboard address.

    Bypasses the constructor, which prefers ``RAY_API_SERVER_ADDRESS`` and ``RAY_ADDRESS``. Changing
    those variables would redirect the user's clients in other threads.
    """
    from ray.dashboard.modules.dashboard_sdk import SubmissionClient

    client: Any = object.__new__(client_class)
    SubmissionClient.__init__(client, dashboard_url)
    return client


def is_state_client() -> bool:
    """Checks the call stack to see whether a Ray state API client is being created.

    The state client reads the same address variable as the job client, so there is no other way to
    distinguish the two.
    """
    from ray.util.state.api import StateApiClient

    constructor = StateApiClient.__init__.__code__
    return any(frame.f_code is constructor for frame, _ in walk_stack(sys._getframe()))


def find_dashboard() -> str:
    """Discovers the Ray dashboard URL, ignoring ``RAY_API_SERVER_ADDRESS``."""
    from ray.dashboard.utils import ray_address_to_api_server_url

    return str(ray_address_to_api_server_url(os.environ.get("RAY_ADDRESS")))
