"""Makes Ray's clients authenticate as the submitter when they are used inside a job.

By default, Ray's clients send the cluster token to the dashboard, so any job they start runs as the
operator. When the address has the form ``MODULE://…``, they import that module and call it to get
the real address and headers. ``RAY_API_SERVER_ADDRESS`` overrides any address set in a script, and
does not affect ``ray.init()``.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from tondo.app.access.roles import PROJECT_HEADER
from tondo.app.installation.jobs.submitters import current_submitter, job_token
from tondo.features.system.ray_internals.dashboard import (
    build_cluster_info,
    find_dashboard,
    is_state_client,
)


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
        return build_cluster_info(url, headers or {}, metadata)
    other_headers = {
        n: value for n, value in (headers or {}).items() if n.lower() != "authorization"
    }
    auth_headers = {"Authorization": f"Bearer {job_token()}", PROJECT_HEADER: submitter.project}
    return build_cluster_info(submitter.url, other_headers | auth_headers, metadata)
