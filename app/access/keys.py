"""Creates and stores API keys. Only the SHA-256 digest of each secret is saved."""

from __future__ import annotations

import hashlib
import json
import re
import secrets
from collections.abc import Sequence
from contextlib import AbstractContextManager, suppress
from dataclasses import asdict, dataclass
from pathlib import Path

from tondo.app.access.roles import ALL_PROJECTS, KEY_PREFIX, ROLES, Identity, Role
from tondo.app.errors import BadInput, Conflict, DamagedData, NotFound
from tondo.features.system.clock import Clock
from tondo.features.system.file_locks import file_lock
from tondo.features.system.files import write_private_file
from tondo.features.values.naming import did_you_mean
from tondo.serving.web.access import FOLLOW_KIND, SCOPE_KINDS
from tondo.serving.web.project_keys import KeyScope, project_of_key, stored_patterns

OPERATOR_KEY_NAME = "operator"
_KEY_NAME_PATTERN = re.compile(r"([A-Za-z0-9][A-Za-z0-9_.-]*/)?[a-z0-9][a-z0-9_.-]{0,62}")
_SECRET_PREFIX = "tondo_"
CONTROL_API_PATTERN = "control"
"""The pattern stored for control API keys. It matches no path of any other service."""


@dataclass(frozen=True, slots=True)
class Key:
    """A stored API key: its name, the digest of its secret, and its creation time (UTC µs).

    ``only`` lists the patterns that restrict the key (``models/fraud*``); empty means unrestricted.
    A ``role`` is for the control API. Both apply to ``projects`` (empty means all).
    A key named ``PROJECT/NAME`` belongs to that project and has no access outside it.
    """

    name: str
    sha256: str
    created_at: int
    only: tuple[str, ...] = ()
    expires_at: int | None = None
    role: str = ""
    projects: tuple[str, ...] = ()

    @property
    def project(self) -> str:
        """The project whose owners manage this key, or "" if operators manage it."""
        return project_of_key(self.name)

    @property
    def scope(self) -> KeyScope:
        """The models, services, sources and deployments that the key can access."""
        return KeyScope.of(self.name, self.only, self.projects)

    @property
    def identity(self) -> Identity:
        """The key's identity in the control API. A key without a role has no permissions."""
        is_operator_key = self.name == OPERATOR_KEY_NAME and not (self.only or self.role)
        role = Role.OPERATOR if is_operator_key else ROLES.get(self.role)
        roles = {} if role is None else dict.fromkeys(self.projects or (ALL_PROJECTS,), role)
        return Identity(f"{KEY_PREFIX}{self.name}", roles)


@dataclass(frozen=True, slots=True)
class KeyFile:
    """The file that stores an installation's API keys. Replicas reload it within a second."""

    path: Path
    clock: Clock

    def list(self) -> tuple[Key, ...]:
        """Returns the unexpired keys, oldest first. Raises DamagedData if the file is corrupt."""
        try:
            entries = json.loads(self.path.read_text())
            list_fields = ("only", "projects")
            keys = [
                Key(
                    **{
                        **entry,
                        **{
                            field_name: tuple(entry.get(field_name, ()))
                            for field_name in list_fields
                        },
                    }
                )
                for entry in entries
            ]
        except FileNotFoundError:
            return ()
        except (ValueError, TypeError, AttributeError) as error:
            raise DamagedData(
                f"cannot parse API key file {self.path}: {error}",
                "Restore it from a backup, or remove it and create new keys.",
            ) from None
        now = self.clock.now()
        return tuple(key for key in keys if key.expires_at is None or now < key.expires_at)

    def create(
        self,
        name: str,
        only: Sequence[str] = (),
        length: int | None = None,
        role: str = "",
        projects: Sequence[str] = (),
    ) -> str:
        """Creates an API key and returns its secret, which is not stored.

        ``only`` restricts the key to matching models, feature services and sources. ``length`` is
        the key's lifetime in µs. See ``Key`` for ``role`` and ``projects``. Raises BadInput for
        invalid options and Conflict if the name is taken.
        """
        validate_key_options(name, only, role, projects)
        secret, now = _SECRET_PREFIX + secrets.token_urlsafe(32), self.clock.now()
        expires_at = None if length is None else now + length
        control_only = (CONTROL_API_PATTERN,) if role else ()
        allowed_patterns = stored_patterns(name, only, projects) or control_only
        key = Key(
            name, _hash_secret(secret), now, allowed_patterns, expires_at, role, tuple(projects)
        )
        with exclusive_file_lock(self.path.with_suffix(".lock")):
            keys = self.list()
            if any(existing_key.name == name for existing_key in keys):
                raise Conflict(
                    f"key {name!r} already exists",
                    f"Choose another name, or run `tondo keys revoke {name}` first.",
                )
            self._write((*keys, key))
        return secret

    def revoke(self, name: str) -> None:
        """Revokes a key, effective within a second. Raises NotFound for an unknown name."""
        with exclusive_file_lock(self.path.with_suffix(".lock")):
            keys = self.list()
            remaining_keys = tuple(key for key in keys if key.name != name)
            if len(remaining_keys) == len(keys):
                project = project_of_key(name)  # do not reveal other projects' keys
                names = [key.name for key in keys if project in ("", key.project)]
                raise NotFound(f"key {name!r} not found", did_you_mean(name, names, "keys"))
            self._write(remaining_keys)

    def find(self, secret: str) -> Key | None:
        """Returns the unexpired key with this secret, or None."""
        digest = _hash_secret(secret)
        return next((key for key in self.list() if key.sha256 == digest), None)

    def is_unrestricted(self, secret: str) -> bool:
        """Checks whether a secret belongs to a key with no restrictions and no expiry."""
        key = self.find(secret)
        return key is not None and not (key.only or key.expires_at is not None)

    def _write(self, keys: tuple[Key, ...]) -> None:
        write_private_file(self.path, json.dumps([asdict(key) for key in keys], indent=1))


def ensure_operator_key(key_file: KeyFile, path: Path) -> bool:
    """Writes a new operator key to ``path`` (mode 0600) if the file has no valid key.

    Returns whether a key was created.
    """
    if path.exists() and key_file.is_unrestricted(path.read_text().strip()):
        return False
    with suppress(NotFound):
        key_file.revoke(OPERATOR_KEY_NAME)
    write_private_file(path, key_file.create(OPERATOR_KEY_NAME))
    return True


def exclusive_file_lock(file: Path) -> AbstractContextManager[object]:
    """Holds an inter-process lock on ``file``, creating its folder with mode 0700 if needed."""
    file.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    return file_lock(file)


def validate_key_options(
    name: str, allowed_patterns: Sequence[str], role: str, projects: Sequence[str]
) -> None:
    """Raises BadInput if the options of a new key are invalid."""
    if not _KEY_NAME_PATTERN.fullmatch(name):
        raise BadInput(
            f"{name!r} is not a valid key name",
            "Use only lowercase letters, digits, underscores, periods and hyphens.",
        )
    kinds = (*SCOPE_KINDS, FOLLOW_KIND)
    for pattern in allowed_patterns:
        kind, _, name_pattern = pattern.partition("/")
        if kind not in kinds or not name_pattern:
            raise BadInput(
                f"invalid key pattern {pattern!r}",
                f"Use one of {', '.join(f'{valid_kind}/NAME' for valid_kind in kinds)}.",
            )
    if role and role not in ROLES:
        raise BadInput(f"unknown role {role!r}", did_you_mean(role, ROLES, "roles"))
    if projects and role == "operator":
        raise BadInput(
            "the operator role applies to all projects and cannot be scoped",
            "Remove --project, or use --role owner.",
        )
    if projects and not (role or allowed_patterns):
        raise BadInput("a key for some projects needs a role or a pattern", "Add --role or --only.")
    project = project_of_key(name)
    if project and (list(projects) != [project] if role else projects or not allowed_patterns):
        raise BadInput(
            f"key {name} must be limited to project {project}",
            f"Pass --only, or --role with --project {project}.",
        )


def _hash_secret(secret: str) -> str:
    return hashlib.sha256(secret.encode()).hexdigest()
