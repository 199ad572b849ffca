"""Stores the standing rules of erasures in the lake's catalog, and their secrets apart from it."""

from __future__ import annotations

import secrets
from collections.abc import Iterator
from dataclasses import replace
from functools import lru_cache
from hashlib import sha256
from typing import Any, Protocol

import orjson

from tondo.features.definitions.serial import to_data
from tondo.features.definitions.sources import Entity
from tondo.features.erasures.hashes import KeyHashes
from tondo.features.erasures.rules import ErasureRule, KeyColumns
from tondo.features.errors import DamagedData
from tondo.features.system.keyring import Keyring, secret_id

_INDEX_NAME = "erased-keys"
_FORMAT = 2


class DocumentStore(Protocol):
    """The part of the lake that holds the ledger."""

    keyring: Keyring

    def read_document(self, name: str) -> str:
        """Returns a stored text, or "" if it does not exist."""
        ...

    def write_document(self, name: str, content: str) -> None:
        """Atomically creates or replaces a text."""
        ...


class ErasureLedger:
    """The rules as they were when the object was created. Only one process may change them at once.

    Attributes:
        rules: The rules, by the name of the document that has their keys.
    """

    def __init__(self, lake: DocumentStore) -> None:
        self._lake, self._stored_index = lake, lake.read_document(_INDEX_NAME)
        index = orjson.loads(self._stored_index or "{}")
        if index.get("format", _FORMAT) > _FORMAT:
            raise DamagedData("the erased keys were stored by a newer release", "Upgrade Tondo.")
        self.rules = {n: ErasureRule.from_data(each) for n, each in index.get("rules", {}).items()}
        self._unsaved: dict[str, KeyHashes] = {}
        self._obsolete_documents: list[str] = index.get("obsolete", [])
        for address, table in index.get("tables", {}).items():
            self._obsolete_documents.append(table["document"])
            for name, rule, hashes in _read_format_1(lake, address, table):
                self.rules[name], self._unsaved[name] = rule, hashes

    def is_current(self) -> bool:
        """Whether no other process has changed the rules or their keys since."""
        return self._lake.read_document(_INDEX_NAME) == self._stored_index

    def hashes(self, name: str) -> KeyHashes:
        """Returns a rule's keys. Raises DamagedData without their secret."""
        if name in self._unsaved:
            return self._unsaved[name]
        rule, keyring = self.rules[name], self._lake.keyring
        if (secret := keyring.find(rule.secret_id)) is None:
            raise DamagedData(
                f"cannot keep erased rows out: {keyring.path} lacks the secret of their keys",
                "Add the lines that this file has in a backup or a previous home. If they are "
                "lost, run `tondo features erasures --forget-lost`, and erase the keys again.",
            )
        if (hashes := (cached := _cache_slot(name, rule.revision, secret)).get(name)) is None:
            hashes = cached[name] = KeyHashes.decode(self._lake.read_document(name), secret)
        return hashes

    def has_secret(self, name: str) -> bool:
        """Whether a rule's keys can be checked."""
        return name in self._unsaved or bool(self._lake.keyring.find(self.rules[name].secret_id))

    def open_rule(self, entity: Entity, project: str) -> str:
        """Returns the name of the rule that takes an entity's new keys, and adds it if needed."""
        secret = self._lake.keyring.own_secret()
        # The same name in every copy of the installation, so that their ledgers can be merged.
        identity = orjson.dumps([secret_id(secret), entity.name, entity.keys, project])
        if (name := f"{_INDEX_NAME}-{sha256(identity).hexdigest()[:16]}") not in self.rules:
            rule = ErasureRule(secret_id(secret), to_data(entity), project, [entity.name])
            self.rules[name], self._unsaved[name] = rule, KeyHashes(secret)
        return name

    def set_hashes(self, name: str, hashes: KeyHashes, now: int) -> None:
        """Replaces a rule's keys. What was read with the former ones is then outdated."""
        if hashes != self.hashes(name):
            rule, self._unsaved[name] = self.rules[name], hashes
            rule.changed_at = max(now, rule.changed_at + 1)

    def merge(self, other: ErasureLedger) -> None:
        """Adds the keys and columns that another copy of the installation knows."""
        for name, theirs in other.rules.items():
            if name not in self.rules:
                self.rules[name], self._unsaved[name] = replace(theirs), other.hashes(name)
                continue
            self.set_hashes(name, self.hashes(name).merge(other.hashes(name)), theirs.changed_at)
            rule = self.rules[name]
            rule.add_erased_columns(theirs.erased_columns)
            rule.current_columns = sorted({*rule.current_columns, *theirs.current_columns})

    def forget(self, name: str) -> None:
        """Removes a rule."""
        del self.rules[name]
        self._obsolete_documents.append(name)

    def save(self) -> None:
        """Writes the changes, if there are any, in the newest format."""
        keyring = self._lake.keyring
        for name, hashes in self._unsaved.items():
            keyring.replace([keyring.own_secret(), *keyring.secrets(), hashes.secret])
            self._lake.write_document(name, hashes.encode())
            self.rules[name].revision = secrets.token_hex(8)
        self._unsaved = {}
        # The index comes after the keys, so that nothing read with the old ones gets the new time.
        self._write_index()
        while self._obsolete_documents:
            self._lake.write_document(self._obsolete_documents.pop(), "")
        self._write_index()

    def _write_index(self) -> None:
        index = {"format": _FORMAT, "rules": self.rules, "obsolete": self._obsolete_documents}
        text = orjson.dumps(index).decode()
        if text != self._stored_index and (self.rules or self._stored_index):
            self._lake.write_document(_INDEX_NAME, text)
            self._stored_index = text


@lru_cache(maxsize=32)
def _cache_slot(name: str, revision: str, secret: str) -> dict[str, KeyHashes]:
    """Caches a revision's hashes, so that a stream's batches reread only the small index."""
    return {}


def _read_format_1(
    lake: DocumentStore, address: str, table: dict[str, Any]
) -> Iterator[tuple[str, ErasureRule, KeyHashes]]:
    """Converts the keys of an external table. Their salt becomes a secret."""
    addresses = [address, *(f"Source/{name}" for name in table["sources"])]
    for number, stored in enumerate(orjson.loads(lake.read_document(table["document"]) or "[]")):
        names, types = zip(*stored["columns"].items(), strict=True)
        rule = ErasureRule(secret_id(stored["salt"]), changed_at=table["erased_at"])
        rule.add_erased_columns(KeyColumns(each, names, types) for each in addresses)
        # Keys and future events shared one table, without the times of those events.
        hashes = KeyHashes(
            stored["salt"],
            erased_at=stored["erased_at"],
            future_events=dict.fromkeys(stored["erased_at"], 1 << 62),
            buckets=frozenset(stored["buckets"]),
        )
        yield f"{table['document']}-{number}", rule, hashes
