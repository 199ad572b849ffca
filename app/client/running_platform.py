"""Lets the running platform answer the questions of a local command.

Importing the engines takes a new process far longer than any answer, and the control API has
already imported them. Whenever the API does not succeed, the operation runs in this process. So
errors are the same either way, and ``tondo status`` still works when the platform does not.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import closing
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any
from urllib.parse import urlencode, urlsplit

from tondo.app.access.roles import PROJECT_HEADER
from tondo.app.client.declarations import Declaration
from tondo.app.installation.cluster import Cluster
from tondo.app.installation.current_project import detect_project
from tondo.app.installation.current_user import reader_header
from tondo.app.installation.home import Home
from tondo.app.installation.http import instance_header
from tondo.app.operations.route import Route

_TIMEOUT_S = 5.0
_ALWAYS_LOCAL = frozenset(
    {
        "doctor",  # it also checks the command's own environment
        # These may take long, and would then be computed twice.
        "experiment_report",
        "explain_prediction",
        "report",
        "verify_audit",
    }
)


def ask_running_platform(
    cluster: Cluster, operation: Declaration, arguments: Mapping[str, Any]
) -> Any:
    """Returns the control API's answer to a question. Raises LookupError if there is none."""
    is_question = operation.route.method == "GET" or operation.name == "predict"
    if not is_question or operation.name in _ALWAYS_LOCAL:
        raise LookupError(operation.name)
    try:
        return _ask_api(cluster, operation.route, arguments)
    except (OSError, HTTPException, ValueError) as error:
        raise LookupError(operation.name) from error


def _ask_api(cluster: Cluster, route: Route, arguments: Mapping[str, Any]) -> Any:
    method, path, body, query = route.request(**arguments)
    key = Home(Path(cluster.home)).operator_key.read_text().strip()
    header, instance = instance_header(cluster.home)
    headers = {
        "Authorization": f"Bearer {key}",
        "Content-Type": "application/json",
        PROJECT_HEADER: detect_project(),
        header: instance,
        **reader_header(),
    }
    url = f"/api/v1{path}?{urlencode(query, doseq=True)}"
    # Not httpx, whose import takes longer than the request.
    address = urlsplit(cluster.http).netloc
    with closing(HTTPConnection(address, timeout=_TIMEOUT_S)) as connection:
        connection.request(method, url, None if body is None else json.dumps(body), headers)
        response = connection.getresponse()
        if response.status != 200 or response.getheader(header) != instance:
            raise HTTPException(response.status)
        return json.load(response)
