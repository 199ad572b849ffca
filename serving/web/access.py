"""Validates API keys against a file of hashes, which is reloaded when it changes."""

from __future__ import annotations

import hashlib
import json
import logging
import re
import shlex
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol
from urllib.parse import unquote

from tondo.features.durations import SECOND
from tondo.features.system.clock import Clock
from tondo.serving.errors import Forbidden, Unauthorized
from tondo.serving.refusals import UNKNOWN_ACTOR
from tondo.serving.web.project_keys import NO_PROJECT, KeyScope

SCOPE_KINDS = ("models", "features", "sources")
"""The resource kinds that a key can be scoped to, as ``KIND/NAME``."""
FOLLOW_KIND = "follow"
"""The scope with which a follower may copy a deployment. Unrestricted keys do not have it."""
_INDEX_RESOURCES = ("models/", "/")
"""The resources of the routes that list the models, and that describe the server."""
_LOOPBACK_HOST = re.compile(rb"(?i:localhost|127\.0\.0\.1|\[::1\])(:\d+)?")
_log = logging.getLogger("tondo.serving")


class ApiKeyValidator(Protocol):
    """Checks the ``Authorization`` header of requests."""

    def allows(self, authorization: bytes) -> bool:
        """Whether the ``Authorization`` header contains a valid API key."""
        ...

    def allows_path(self, authorization: bytes, path: str) -> bool:
        """Whether the API key's scope includes this path."""
        ...

    def actor(self, authorization: bytes) -> str:
        """Returns the audit log actor for this header: ``key:NAME``, even if the key expired."""
        ...


def require_local_host(host: bytes) -> None:
    """Raises Forbidden unless the Host header names the loopback address.

    This prevents DNS rebinding while access control is off: a remote site could otherwise point its
    own hostname at this machine after a browser has loaded its page.
    """
    if host and _LOOPBACK_HOST.fullmatch(host) is None:
        raise Forbidden(
            f"host {host.decode('latin-1')} is not allowed while access control is off",
            "Use localhost or 127.0.0.1, or set http.auth to on.",
        )


def require_api_key(keys: ApiKeyValidator, authorization: bytes, path: str) -> None:
    """Raises Unauthorized without a valid API key, or Forbidden if the path is out of its scope."""
    if not keys.allows(authorization):
        raise Unauthorized(
            "missing or invalid API key",
            "Send Authorization: Bearer <key>. A project owner can create a key for you.",
        )
    if not keys.allows_path(authorization, path):
        raise Forbidden(
            f"the API key does not grant access to {path}",
            "Check the resource name, or ask a project owner to create a key for it, for example: "
            f"tondo keys create client --only {_example_pattern(path)}",
        )


def _example_pattern(path: str) -> str:
    kind, _, name = resource_from_path(path).partition("/")
    return shlex.quote(f"{kind}/{name}" if kind in SCOPE_KINDS and name else "models/*")


class OpenAccess:
    """Accepts every request, for a loopback address with access control turned off."""

    def allows(self, authorization: bytes) -> bool:
        """Returns True, because no API key is required."""
        return True

    def allows_path(self, authorization: bytes, path: str) -> bool:
        """Returns True, because every path is accessible."""
        return True

    def actor(self, authorization: bytes) -> str:
        """Returns ``unknown``, because callers are not authenticated."""
        return UNKNOWN_ACTOR


@dataclass(frozen=True, slots=True)
class _Grant:
    """A key's scope and expiry time (UTC µs)."""

    name: str
    scope: KeyScope
    expires_at: int | None


class FileKeyValidator:
    """Validates API keys against ``keys.json``. Changes take effect within a second.

    The file is a JSON list of objects with at least ``name`` and ``sha256`` (lowercase hex). Valid
    headers are cached. If the file cannot be read, the previously loaded keys remain valid.

    ``get_projects`` returns a mapping from each served ``KIND/NAME`` to its project, which is used
    to check project-scoped keys. Keys without a project are valid only if it ``serves_file``.
    """

    def __init__(
        self,
        path: Path,
        clock: Clock,
        get_projects: Callable[[], Mapping[str, str]] = dict,
        *,
        serves_file: bool = False,
    ) -> None:
        self._get_projects, self._serves_file = get_projects, serves_file
        self._path = path
        self._clock = clock
        self._file_signature: tuple[int, int] | None = None
        self._grants: Mapping[str, _Grant] = {}
        self._accepted_headers: set[bytes] = set()
        self._grants_by_header: dict[bytes, _Grant] = {}
        self._next_refresh_at = 0

    def allows(self, authorization: bytes) -> bool:
        """Whether the header contains a known, unexpired bearer token."""
        now = self._clock.now()
        # The clock may have been set back.
        if not self._next_refresh_at - SECOND <= now < self._next_refresh_at:
            self._next_refresh_at = now + SECOND
            self._refresh()
        return authorization in self._accepted_headers or self._authenticate(authorization, now)

    def allows_path(self, authorization: bytes, path: str) -> bool:
        """Whether the key's scope includes this path."""
        grant = self._grants_by_header.get(authorization) or self._find_grant(authorization)
        if grant is None:  # it was revoked during the request
            return False
        scope = grant.scope
        if not (scope.patterns or scope.projects):
            return True
        resource = resource_from_path(path)
        if not scope.projects:
            return scope.matches(resource)
        if resource in _INDEX_RESOURCES:  # the list has only the models that the key reaches
            return bool(path) and not scope.short_names and scope.matches("models/")
        if NO_PROJECT in scope.projects:
            return self._serves_file and scope.matches(resource)
        return scope.reaches(resource, self._get_projects().get(resource))

    def actor(self, authorization: bytes) -> str:
        """Returns ``key:NAME`` for a known key, even if expired, and ``unknown`` otherwise."""
        self.allows(authorization)  # reads the file again if it is time
        grant = self._find_grant(authorization)
        return UNKNOWN_ACTOR if grant is None else f"key:{grant.name}"

    def _find_grant(self, authorization: bytes) -> _Grant | None:
        scheme, _, key = authorization.partition(b" ")
        if scheme.lower() != b"bearer":
            return None
        return self._grants.get(hashlib.sha256(key.strip()).hexdigest())

    def _authenticate(self, authorization: bytes, now: int) -> bool:
        grant = self._find_grant(authorization)
        if grant is None or (grant.expires_at is not None and grant.expires_at <= now):
            return False
        self._grants_by_header[authorization] = grant
        if grant.expires_at is None:
            self._accepted_headers.add(authorization)
        return True

    def _refresh(self) -> None:
        try:
            stat = self._path.stat()
            file_signature = (stat.st_mtime_ns, stat.st_size)
            if file_signature == self._file_signature:
                return
            entries = json.loads(self._path.read_bytes())
            self._grants = {entry["sha256"].lower(): _parse_grant(entry) for entry in entries}
            self._accepted_headers, self._grants_by_header = set(), {}
            self._file_signature = file_signature
        except (OSError, ValueError, KeyError, TypeError, AttributeError) as error:
            _log.error("could not read the API keys: %s", error)


def _parse_grant(entry: Mapping[str, Any]) -> _Grant:
    name, expires_at = entry.get("name", ""), entry.get("expires_at")
    scope = KeyScope.of(name, entry.get("only", ()), entry.get("projects", ()))
    return _Grant(name, scope, None if expires_at is None else int(expires_at))


def resource_from_path(path: str) -> str:
    """Returns the resource that a request path refers to, as ``KIND/NAME``."""
    _, _, kind, name, *_ = *path.split("/"), "", "", "", ""
    return f"{kind}/{unquote(name)}"
