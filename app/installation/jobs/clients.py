"""Makes Ray's own clients act as the submitter when they are used inside a job.

By default they send Ray's token to the dashboard, and whatever they start acts as the operator.
Given an address such as ``MODULE://…``, they instead import that module and ask it for the real
address and the headers. ``RAY_API_SERVER_ADDRESS`` takes precedence over the address in a script,
and ``ray.init()`` does not read it.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from tondo.app.access.roles import PROJECT_HEADER
from tondo.app.installation.jobs.submitters import current_submitter, job_token
from tondo.features.system.ray_internals import client_target, find_dashboard, is_state_client


def get_job_submission_client_cluster_info(
    address: str,
    *,
    headers: Mapping[str, str] | None = None,
    metadata: Mapping[str, str] | None = None,
    **unused: Any,
) -> Any:
    """Returns the URL and headers for a Ray client. Ray looks this function up by name.

    ``address`` is the dashboard's URL, or ``auto``.
    """
    submitter = current_submitter()
    # The state API only reads, and Ray Train and Ray Data depend on it.
    if submitter is None or is_state_client():
        url = find_dashboard() if address == "auto" else address
        return client_target(url, headers or {}, metadata)
    others = {n: value for n, value in (headers or {}).items() if n.lower() != "authorization"}
    identity = {"Authorization": f"Bearer {job_token()}", PROJECT_HEADER: submitter.project}
    return client_target(submitter.url, others | identity, metadata)
