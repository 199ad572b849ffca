"""Stores GenAI Gateway API keys and their permissions and limits."""

from __future__ import annotations

import json
import secrets
from dataclasses import dataclass
from pathlib import Path
from typing import Unpack

from tondo.app.access.keys import exclusive_file_lock
from tondo.app.errors import BadInput, Conflict, NotFound
from tondo.app.serving.llm.results.gateway import ListedLlmKey, LlmKeyOptions
from tondo.features.system.files import write_private_file
from tondo.features.values.naming import did_you_mean
from tondo.genai_gateway.errors import ConfigurationError
from tondo.genai_gateway.keys import hash_api_key, parse_key_entry

_SECRET_PREFIX = "tondo_"


@dataclass(frozen=True, slots=True)
class LlmKeyFile:
    """The API key file shared by gateway replicas. Changes take effect within a second."""

    path: Path

    def entries(self) -> list[ListedLlmKey]:
        """Returns all stored keys, oldest first. Secrets are not included."""
        try:
            entries: list[ListedLlmKey] = json.loads(self.path.read_text())
        except FileNotFoundError:
            return []
        return entries

    def create(self, name: str, **limits: Unpack[LlmKeyOptions]) -> str:
        """Creates a key and returns its secret. Only a hash of the secret is stored.

        Raises BadInput if an option is invalid, and Conflict if the name is taken.
        """
        secret = _SECRET_PREFIX + secrets.token_urlsafe(32)
        entry: ListedLlmKey = {"name": name, "sha256": hash_api_key(secret), **limits}
        try:
            parse_key_entry(dict(entry))
        except (ConfigurationError, TypeError) as error:
            raise BadInput(f"the key is invalid: {error}") from None
        with exclusive_file_lock(self.path.with_suffix(".lock")):
            entries = self.entries()
            if any(other["name"] == name for other in entries):
                raise Conflict(
                    f"key {name!r} already exists",
                    "Choose another name, or revoke the existing key.",
                )
            self._write([*entries, entry])
        return secret

    def revoke(self, name: str) -> None:
        """Deletes a key. Raises NotFound if it does not exist."""
        with exclusive_file_lock(self.path.with_suffix(".lock")):
            entries = self.entries()
            remaining_entries = [entry for entry in entries if entry["name"] != name]
            if len(remaining_entries) == len(entries):
                hint = did_you_mean(name, [entry["name"] for entry in entries], "keys")
                raise NotFound(f"key {name!r} not found", hint)
            self._write(remaining_entries)

    def _write(self, entries: list[ListedLlmKey]) -> None:
        write_private_file(self.path, json.dumps(entries, indent=1))
