"""API key authentication. Keys are stored as SHA-256 digests, never in plaintext."""

from __future__ import annotations

import hashlib
import logging
import re
from collections.abc import Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any
from urllib.parse import quote

import orjson

from tondo.genai_gateway.clock import SECOND, Clock
from tondo.genai_gateway.errors import ConfigurationError, Forbidden, Unauthorized

SCOPES = frozenset({"chat", "embeddings", "models"})
CALLER_HEADER = "x-tondo-caller"
_LOCALHOST_PATTERN = re.compile(r"(?i:localhost|127\.0\.0\.1|\[::1\])(:\d+)?", re.ASCII)
_AUTHENTICATION_HINT = (
    "Send Authorization: Bearer KEY or x-api-key: KEY. Get a key with `tondo llm keys create`."
)

_log = logging.getLogger("tondo.llm")


@dataclass(frozen=True, slots=True)
class Limits:
    """A monthly budget and per-minute rate limits. A value of 0 means unlimited."""

    usd_per_month: float = 0.0
    requests_per_minute: int = 0
    tokens_per_minute: int = 0


@dataclass(frozen=True, slots=True)
class ProjectLimits(Limits):
    """Project-wide limits, plus a monthly budget for each user in the project."""

    user_usd_per_month: float = 0.0


@dataclass(frozen=True, slots=True)
class Caller:
    """The identity, permissions and limits associated with an API key.

    ``models`` lists glob patterns for the allowed models. ``expires_at`` is a UTC timestamp in
    microseconds, or 0 if the key never expires. ``project`` is charged. The key has that
    project's rights if it ``is_member``, and those of all projects if it ``is_everywhere``.
    """

    key: str
    project: str
    user: str = ""
    scopes: frozenset[str] = SCOPES
    models: tuple[str, ...] = ("*",)
    expires_at: int = 0
    limits: Limits = Limits()
    is_everywhere: bool = False
    is_member: bool = True

    @property
    def acts_for(self) -> str | None:
        """The project whose rights the key has: "" for none, and None for all."""
        if self.is_everywhere:
            return None
        return self.project if self.is_member else ""

    def reader(self, represented_user: str = "") -> str:
        """Returns the percent-encoded name under which the key's reads of features are audited.

        Commands use the operator's key, and name their user. No other key may do that.
        """
        name = f"{'key' if self.is_everywhere else 'llm-key'}:{self.key}"
        return represented_user if represented_user and name == "key:operator" else quote(name)

    def may(self, scope: str) -> None:
        """Raises Forbidden if the key lacks a scope."""
        if scope not in self.scopes:
            raise Forbidden(
                f"API key {self.key} is missing the required scope {scope}",
                f"Use a key with this scope. Current scopes: {', '.join(sorted(self.scopes))}.",
            )

    def can_use_model(self, model: str) -> bool:
        """Checks whether the API key is allowed to use ``model``."""
        return any(fnmatchcase(model, pattern) for pattern in self.models)


class ExpiredKey(Unauthorized):
    """The API key has expired. ``caller`` identifies its owner in the audit log."""

    caller: Caller | None = None


class StaticKeyStore:
    """An in-memory store built from plaintext API keys, for tests and demos."""

    def __init__(self, callers: dict[str, Caller]) -> None:
        self._callers = {hash_api_key(api_key): caller for api_key, caller in callers.items()}

    def find(self, sha256: str) -> Caller | None:
        """Returns the caller for a key's SHA-256 hex digest, or None if not found."""
        return self._callers.get(sha256)


class FileKeyStore:
    """An API key store backed by JSON files. Changes take effect within a second.

    A file is a list of objects with ``name``, ``sha256`` and the other fields of ``Caller``. While
    a file cannot be read, its previous keys remain valid. Only the unrestricted keys in
    ``platform_keys`` have the rights of all projects.
    """

    def __init__(
        self, paths: Sequence[Path], clock: Clock, platform_keys: Path | None = None
    ) -> None:
        self._paths = (*paths, platform_keys) if platform_keys else tuple(paths)
        self._platform_keys = platform_keys
        self._clock = clock
        self._file_signatures: dict[Path, tuple[int, int]] = {}
        self._keys_by_path: dict[Path, dict[str, Caller]] = {}
        self._next_refresh = 0

    def find(self, sha256: str) -> Caller | None:
        """Returns the caller for a key's SHA-256 hex digest, or None if not found."""
        now = self._clock.now()
        if now >= self._next_refresh:
            self._next_refresh = now + SECOND
            for path in self._paths:
                self._refresh(path)
        return next((keys[sha256] for keys in self._keys_by_path.values() if sha256 in keys), None)

    def _refresh(self, path: Path) -> None:
        try:
            stat = path.stat()
            signature = (stat.st_mtime_ns, stat.st_size)
            if signature != self._file_signatures.get(path):
                entries = orjson.loads(path.read_bytes())
                # Keys restricted to specific prediction models have no gateway access.
                self._keys_by_path[path] = dict(
                    parse_key_entry(e, is_everywhere=path == self._platform_keys)
                    for e in entries
                    if not (e.get("only") or e.get("role"))
                )
                self._file_signatures[path] = signature
        except FileNotFoundError:
            self._keys_by_path.pop(path, None)
            self._file_signatures.pop(path, None)
        except (OSError, ValueError, KeyError, TypeError, ConfigurationError) as error:
            _log.error("could not read the API keys: %s", error)


def parse_key_entry(entry: dict[str, Any], *, is_everywhere: bool = False) -> tuple[str, Caller]:
    """Parses a key file entry into its digest and caller."""
    limits = {name: entry[name] for name in Limits.__slots__ if name in entry}
    caller = Caller(
        key=entry["name"],
        project=entry.get("project") or "default",
        user=entry.get("user", ""),
        scopes=frozenset(entry.get("scopes", SCOPES)),
        models=tuple(entry.get("models", ("*",))),
        expires_at=entry.get("expires_at") or 0,
        limits=Limits(**limits),
        is_everywhere=is_everywhere,
        is_member=bool(entry.get("project")),
    )
    unknown_scopes = caller.scopes - SCOPES
    if unknown_scopes:
        raise ConfigurationError(
            f"API key {caller.key} has unknown scopes: {', '.join(sorted(unknown_scopes))}",
            f"Choose from {', '.join(sorted(SCOPES))}.",
        )
    return entry["sha256"].lower(), caller


class KeyAuthenticator:
    """Authenticates callers by their request headers."""

    def __init__(
        self,
        store: FileKeyStore | StaticKeyStore,
        clock: Clock,
        anonymous_caller: Caller | None = None,
    ) -> None:
        self._store = store
        self._clock = clock
        self._anonymous_caller = anonymous_caller

    def authenticate(self, authorization: str, api_key: str, host: str = "") -> Caller:
        """Authenticates a request and returns its caller.

        Raises Unauthorized if the key is missing, unknown or expired. With access control off,
        raises Forbidden for a non-local ``host``, to prevent DNS rebinding.
        """
        if (
            self._anonymous_caller is not None
            and host
            and _LOCALHOST_PATTERN.fullmatch(host) is None
        ):
            message = f"host {host} is not allowed while access control is off"
            raise Forbidden(message, "Use localhost or 127.0.0.1, or set http.auth to on.")
        key = _parse_bearer_token(authorization) or api_key
        caller = self._store.find(hash_api_key(key)) if key else None
        if caller is None:
            if self._anonymous_caller is not None:
                return self._anonymous_caller
            message = "invalid API key" if key else "the request has no API key"
            raise Unauthorized(message, _AUTHENTICATION_HINT)
        if caller.expires_at and caller.expires_at <= self._clock.now():
            error = ExpiredKey(
                f"API key {caller.key} has expired", "Ask the operator for a new key."
            )
            error.caller = caller
            raise error
        return caller


def hash_api_key(text: str) -> str:
    """Returns an API key's SHA-256 digest as lowercase hex."""
    return hashlib.sha256(text.strip().encode()).hexdigest()


def _parse_bearer_token(authorization: str) -> str:
    scheme, _, key = authorization.partition(" ")
    return key.strip() if scheme.lower() == "bearer" else ""
