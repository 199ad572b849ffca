"""Selects and describes MLflow requests for the audit log."""

from __future__ import annotations

import re
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

import orjson

from tondo.app.access.roles import ALL_PROJECTS
from tondo.app.installation.audit_log.entries import FAILED
from tondo.app.installation.audit_log.record import MLFLOW_KIND, AuditAttempt

_ROUTE_PATTERN = re.compile(r"/api/2\.0/mlflow[/-](?P<area>[\w-]+)/?(?P<rest>.*)", re.DOTALL)
_READ_ONLY_POSTS = re.compile(
    r"/api/2\.0/mlflow/([\w-]+/search|registered-models/get-latest-versions"
    r"|artifacts/presigned-download-url)"
)
_LOGGING_ROUTES = re.compile(
    r"POST /api/2\.0/mlflow/runs/(create|update|set-tag|outputs|log-[\w-]+)"
    r"|(POST|PATCH) /api/2\.0/mlflow/logged-models(/.*)?"
    r"|(POST|PUT) /api/2\.0/mlflow(-artifacts|/artifacts)/.*"
)
"""High-volume writes that are not audited. Any other write is audited by default."""
_DOWNLOAD_ROUTES = re.compile(
    r"/api/2\.0/mlflow-artifacts/[\w-]+/.+"
    r"|/api/2\.0/mlflow/(artifacts/presigned-download-url|logged-models/.+/artifacts/files)"
)
_ARTIFACT_OWNER = re.compile(r"/((m-)?[0-9a-f]{32})/artifacts/")
_NOUN_BY_AREA = {
    "artifacts": "artifact",
    "experiments": "experiment",
    "logged-models": "logged-model",
    "model-versions": "model",
    "registered-models": "model",
    "runs": "run",
}
_AREAS_WITH_NAME_IN_PATH = ("artifacts", "logged-models")
_AUDITED_FIELDS = ("version", "stage", "archive_existing_versions", "new_name", "key", "run_id")
"""The audited fields. Descriptions, tag values and source URLs may be secret and are omitted."""


def is_read_request(method: str, path: str) -> bool:
    """Checks whether a request is read-only."""
    return method in ("GET", "HEAD") or (
        method == "POST" and bool(_READ_ONLY_POSTS.fullmatch(path))
    )


def is_logging_request(method: str, path: str) -> bool:
    """Checks whether a request only logs data, such as metrics, to an MLflow run."""
    return bool(_LOGGING_ROUTES.fullmatch(f"{method} {path}"))


def describe_download(project: str, path: str) -> str:
    """Returns the subject whose files a read request downloads, or "" if it is no download.

    The file's name is omitted, because users choose it, and may name it after an entity.
    """
    if not _DOWNLOAD_ROUTES.fullmatch(path):
        return ""
    owner = _ARTIFACT_OWNER.search(path)
    name = f"{'logged-model' if owner[2] else 'run'}/{owner[1]}" if owner else "artifact"
    return f"{MLFLOW_KIND}/{project or ALL_PROJECTS}/{name}"


def describe_write(
    project: str, method: str, path: str, fields: Mapping[str, Any]
) -> tuple[str, str, str, str]:
    """Returns the kind, name (``PROJECT/NOUN/NAME``), action and details to audit for a write."""
    route_match = _ROUTE_PATTERN.fullmatch(path)
    area, subpath = (route_match["area"], route_match["rest"]) if route_match else ("server", "")
    fields, verb = dict(fields), "delete" if method == "DELETE" else "set"
    if area in _AREAS_WITH_NAME_IN_PATH:
        name, is_tag, key = subpath.removeprefix("artifacts/"), "", ""
        if area == "logged-models":
            name, is_tag, key = subpath.partition("/tags/")
        action, fields = f"{verb} tag" if is_tag else verb, {"key": key}
    else:
        id_fields = {"runs": "run_id", "experiments": "experiment_id"}
        name = str(fields.pop(id_fields.get(area, "name"), "") or fields.get("name", ""))
        action = f"{verb} alias" if subpath == "alias" else subpath.replace("-", " ")
    if alias := fields.get("alias"):
        name = f"{name}@{alias}"
    elif area == "model-versions":
        name = f"{name}:{fields.pop('version')}" if "version" in fields else name
        action = "register version" if action == "create" else action
    details = ", ".join(
        f"{field}={fields[field]}" for field in _AUDITED_FIELDS if fields.get(field)
    )
    return (
        MLFLOW_KIND,
        f"{project or ALL_PROJECTS}/{_NOUN_BY_AREA.get(area, area)}/{name}",
        action,
        details,
    )


def record_response(attempt: AuditAttempt, path: str, status: int, body: bytes) -> None:
    """Copies the outcome and any new model version from an MLflow response to an audit entry."""
    response = parse_json_object(body)
    if status >= 300:
        attempt.outcome, attempt.reason = FAILED, str(response.get("error_code", f"HTTP {status}"))
    elif path.endswith("/model-versions/create") and "model_version" in response:
        attempt.result = f"version={response['model_version']['version']}"


def parse_json_object(body: bytes) -> dict[str, Any]:
    """Parses a JSON object, returning an empty dict for any other body."""
    with suppress(ValueError):
        if isinstance(data := orjson.loads(body), dict):
            return data
    return {}
