"""Provides a default MLflow experiment in every workspace.

MLflow clients use experiment id 0 when no experiment is set, but that id exists only in the
``default`` workspace.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any
from urllib.parse import parse_qsl, urlencode

import orjson
from starlette.requests import Request

from tondo.app.api.auth_middleware import Message, Receive, Scope
from tondo.app.api.tracking.audit import parse_json_object
from tondo.serving.inputs.json_limits import check_json_size

DEFAULT_EXPERIMENT_NAME = "Default"
_ZERO_IDS = ("0", 0)
_ID_FIELD, _IDS_FIELD = "experiment_id", "experiment_ids"
_ARTIFACTS_PATH = "/api/2.0/mlflow-artifacts"


async def with_default_experiment(
    scope: Scope, receive: Receive, get_default_id: Callable[[], Awaitable[str]]
) -> tuple[Scope, Receive]:
    """Rewrites experiment id 0 in a request to the workspace's default experiment."""
    if scope["path"].startswith(_ARTIFACTS_PATH):  # streamed uploads have no experiment id
        return scope, receive
    query = parse_qsl(scope["query_string"].decode("latin-1"), keep_blank_values=True)
    body = await Request(scope, receive).body()
    check_json_size(body)
    fields = parse_json_object(body)
    if _has_zero_id(fields):
        body = orjson.dumps(_replace_zero_ids(fields, await get_default_id()))
        headers = [pair for pair in scope["headers"] if pair[0] != b"content-length"]
        scope = {**scope, "headers": [*headers, (b"content-length", b"%d" % len(body))]}
    if any(_has_zero_id({name: value}) for name, value in query):
        experiment_id = await get_default_id()
        query = [
            (name, _replace_zero_ids({name: value}, experiment_id)[name]) for name, value in query
        ]
        scope = {**scope, "query_string": urlencode(query).encode()}

    async def replay_body() -> Message:
        return {"type": "http.request", "body": body, "more_body": False}

    return scope, replay_body


def _has_zero_id(fields: dict[str, Any]) -> bool:
    return _replace_zero_ids(fields, "") != fields


def _replace_zero_ids(fields: dict[str, Any], experiment_id: str) -> dict[str, Any]:
    def replace_id(value: Any) -> Any:
        if isinstance(value, list):
            return [replace_id(each) for each in value]
        return experiment_id if value in _ZERO_IDS else value

    return fields | {
        name: replace_id(fields[name]) for name in (_ID_FIELD, _IDS_FIELD) if name in fields
    }
