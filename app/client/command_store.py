"""The local client of a command, which lets the running platform answer its questions.

Importing the engines takes a new process far longer than any answer, and the control API has
already imported them. Whenever the API does not succeed, the operation runs in this process. So
errors are the same either way, and ``tondo status`` still works when the platform does not.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import urlencode, urlsplit

from tondo.app.access.roles import PROJECT_HEADER
from tondo.app.client.local import Store
from tondo.app.installation.cluster import Cluster
from tondo.app.installation.current_project import detect_project
from tondo.app.installation.current_user import reader_header
from tondo.app.installation.home import Home
from tondo.app.installation.http import instance_header
from tondo.app.operations.route import Route

if TYPE_CHECKING:
    from tondo.app.installation.compose import Platform
    from tondo.app.operations.declaring import AnyOperation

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


class CommandStore(Store):
    """A ``Store`` for a running platform, which opens the installation only if it has to."""

    def __init__(self, cluster: Cluster, get_platform: Callable[[], Platform]) -> None:
        self._cluster, self._get_platform = cluster, get_platform
        self._is_opened = False

    @property
    def _platform(self) -> Platform:
        self._is_opened = True
        return self._get_platform()

    @_platform.setter
    def _platform(self, platform: Platform) -> None:
        self._get_platform = lambda: platform

    def _run_operation(self, operation: AnyOperation, **arguments: Any) -> Any:
        is_question = operation.route.method == "GET" or operation.name == "predict"
        if is_question and operation.name not in _ALWAYS_LOCAL and not self._is_opened:
            with suppress(OSError, HTTPException, ValueError):
                return self._ask_api(operation.route, arguments)
        return super()._run_operation(operation, **arguments)

    def _ask_api(self, route: Route, arguments: dict[str, Any]) -> Any:
        method, path, body, query = route.request(**arguments)
        key = Home(Path(self._cluster.home)).operator_key.read_text().strip()
        header, instance = instance_header(self._cluster.home)
        headers = {
            "Authorization": f"Bearer {key}",
            "Content-Type": "application/json",
            PROJECT_HEADER: detect_project(),
            header: instance,
            **reader_header(),
        }
        url = f"/api/v1{path}?{urlencode(query, doseq=True)}"
        # Not httpx, whose import takes longer than the request.
        address = urlsplit(self._cluster.http).netloc
        with closing(HTTPConnection(address, timeout=_TIMEOUT_S)) as connection:
            connection.request(method, url, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            if response.status != 200 or response.getheader(header) != instance:
                raise HTTPException(response.status)
            return json.load(response)
