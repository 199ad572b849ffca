"""API keys, which are shown once and stored as SHA-256 digests."""

from __future__ import annotations

import fcntl
import hashlib
import json
import re
import secrets
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass
from pathlib import Path

from tondo.app.access.roles import EVERYWHERE, KEY, ROLES, Identity, Role
from tondo.app.errors import BadInput, Conflict, DamagedData, NotFound
from tondo.features.system.clock import Clock
from tondo.features.system.files import atomic_write, unique_temporary
from tondo.features.values.naming import did_you_mean
from tondo.serving.web.access import KINDS
from tondo.serving.web.project_keys import project_of_key, stored_patterns

OPERATOR = "operator"
_NAME = re.compile(r"([A-Za-z0-9][A-Za-z0-9_.-]*/)?[a-z0-9][a-z0-9_.-]{0,62}")
_PREFIX = "tondo_"
_CONTROL = "control"
"""What a key for the control API is limited to; no path of other services matches it."""


@dataclass(frozen=True, slots=True)
class Key:
    """A stored key: its name, the digest of its text, and its creation time (UTC µs).

    ``only`` has the patterns that it is limited to (``models/fraud*``); none for everything. With
    a ``role`` it is for the control API instead, in these ``projects`` or, without any, in all.
    A key named ``PROJECT/NAME`` belongs to that project, and reaches nothing outside it.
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
        """The project whose owners manage this key; "" for a key of the operators."""
        return project_of_key(self.name)

    @property
    def identity(self) -> Identity:
        """Who calls the control API with this key; without a role, they have no rights."""
        is_operators = self.name == OPERATOR and not (self.only or self.role)
        role = Role.OPERATOR if is_operators else ROLES.get(self.role)
        roles = {} if role is None else dict.fromkeys(self.projects or (EVERYWHERE,), role)
        return Identity(f"{KEY}{self.name}", roles)


@dataclass(frozen=True, slots=True)
class KeyFile:
    """The keys of one installation; replicas apply changes to the file within a second."""

    path: Path
    clock: Clock

    def list(self) -> tuple[Key, ...]:
        """Every valid key, oldest first. Raises DamagedData if the file cannot be read."""
        try:
            entries = json.loads(self.path.read_text())
            lists = ("only", "projects")
            keys = [Key(**{**e, **{n: tuple(e.get(n, ())) for n in lists}}) for e in entries]
        except FileNotFoundError:
            return ()
        except (ValueError, TypeError, AttributeError) as error:
            raise DamagedData(
                f"{self.path} is not a list of keys: {error}",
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
        """Creates a key and returns its text, which is not stored. Raises BadInput, Conflict.

        It can be limited to some models, services and sources, and to a length of time (µs). For
        ``role`` and ``projects`` see ``Key``.
        """
        _check(name, only, role, projects)
        text, now = _PREFIX + secrets.token_urlsafe(32), self.clock.now()
        expires_at = None if length is None else now + length
        allowed = stored_patterns(name, only) or ((_CONTROL,) if role else ())
        key = Key(name, _digest(text), now, allowed, expires_at, role, tuple(projects))
        with locked(self.path.with_suffix(".lock")):
            keys = self.list()
            if any(each.name == name for each in keys):
                raise Conflict(
                    f"there is already a key {name!r}",
                    f"Choose another name, or run `tondo keys revoke {name}` first.",
                )
            self._write((*keys, key))
        return text

    def revoke(self, name: str) -> None:
        """Removes a key; replicas reject it within a second. Raises NotFound."""
        with locked(self.path.with_suffix(".lock")):
            keys = self.list()
            left = tuple(key for key in keys if key.name != name)
            if len(left) == len(keys):
                project = project_of_key(name)  # its owners must not learn of other keys
                names = [key.name for key in keys if project in ("", key.project)]
                raise NotFound(f"there is no key {name!r}", did_you_mean(name, names, "keys"))
            self._write(left)

    def find(self, text: str) -> Key | None:
        """The valid key with this text."""
        digest = _digest(text)
        return next((key for key in self.list() if key.sha256 == digest), None)

    def knows(self, text: str) -> bool:
        """Whether the text is a valid key for everything."""
        key = self.find(text)
        return key is not None and not (key.only or key.expires_at is not None)

    def _write(self, keys: tuple[Key, ...]) -> None:
        write_private(self.path, json.dumps([asdict(key) for key in keys], indent=1))


def ensure_operator_key(keys: KeyFile, path: Path) -> bool:
    """Creates the operator's key in ``path`` (mode 0600), unless there is a valid one."""
    if path.exists() and keys.knows(path.read_text().strip()):
        return False
    with suppress(NotFound):
        keys.revoke(OPERATOR)
    write_private(path, keys.create(OPERATOR))
    return True


@contextmanager
def locked(file: Path) -> Iterator[None]:
    """Held by one process at a time; the file's folder is for its owner only."""
    file.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    with file.open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


def write_private(path: Path, text: str, *, overwrite: bool = True) -> None:
    """Writes a file atomically, readable only by its owner."""
    path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    with atomic_write(path, unique_temporary(path), sync=True, overwrite=overwrite) as temporary:
        temporary.touch(mode=0o600)
        temporary.write_text(text)


def _check(name: str, only: Sequence[str], role: str, projects: Sequence[str]) -> None:
    if not _NAME.fullmatch(name):
        raise BadInput(
            f"{name!r} is not a valid key name", "Use lower-case letters, digits, _ . and -."
        )
    for pattern in only:
        kind, _, what = pattern.partition("/")
        if kind not in KINDS or not what:
            raise BadInput(
                f"a key cannot be limited to {pattern!r}",
                f"Write {', '.join(f'{each}/NAME' for each in KINDS)}.",
            )
    if role and role not in ROLES:
        raise BadInput(f"there is no role {role!r}", did_you_mean(role, ROLES, "roles"))
    if projects and role == "operator":
        raise BadInput("operators act in all projects", "Leave out --project, or choose owner.")
    if projects and not role:
        raise BadInput("a key for projects needs a role", f"Choose one of {', '.join(ROLES)}.")
    project = project_of_key(name)
    if project and (list(projects) != [project] if role else not only):
        raise BadInput(
            f"the key {name} must be limited to project {project}",
            f"Give it --only, or --role with --project {project}.",
        )


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()
