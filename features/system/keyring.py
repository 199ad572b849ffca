"""The secrets of keyed hashes, which are kept apart from the hashes."""

from __future__ import annotations

import secrets
from collections.abc import Iterable
from contextlib import suppress
from hashlib import sha256
from pathlib import Path
from typing import Any

from tondo.features.system.files import write_private_file


def secret_id(secret: str) -> str:
    """Returns a name for a secret that does not reveal it."""
    return sha256(secret.encode()).hexdigest()[:16]


class Keyring:
    """A private file with one secret per line. Without a ``path``, the secrets are in memory.

    The first secret is the installation's own, and the others came with data from elsewhere. A
    pickled copy has the secrets, because a task's node may not have the file.
    """

    def __init__(self, path: Path | None = None) -> None:
        self.path = path
        self._in_memory: list[str] = []

    def __getstate__(self) -> dict[str, Any]:
        return {"path": self.path, "_in_memory": self.secrets()}

    def secrets(self) -> list[str]:
        """Returns all secrets, the installation's own first."""
        stored: list[str] = []
        with suppress(FileNotFoundError):
            stored = [] if self.path is None else self.path.read_text().split()
        return list(dict.fromkeys([*stored, *self._in_memory]))

    def find(self, name: str) -> str | None:
        """Returns the secret with this ``secret_id``."""
        return next((each for each in self.secrets() if secret_id(each) == name), None)

    def own_secret(self) -> str:
        """Returns the secret for new hashes, which is created on first use."""
        if not self.secrets():
            with suppress(FileExistsError):  # another process was faster
                self._write([secrets.token_hex(32)], overwrite=False)
        return self.secrets()[0]

    def replace(self, all_secrets: Iterable[str]) -> None:
        """Stores these secrets, in this order, without duplicates."""
        if (distinct := list(dict.fromkeys(all_secrets))) != self.secrets():
            self._write(distinct, overwrite=True)

    def _write(self, all_secrets: list[str], *, overwrite: bool) -> None:
        if self.path is None:
            self._in_memory = all_secrets
        else:
            write_private_file(self.path, "\n".join([*all_secrets, ""]), overwrite=overwrite)
