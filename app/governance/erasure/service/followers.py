"""Extends an erasure to followers, which may be unreachable until long after its proof."""

from __future__ import annotations

import hashlib
import itertools
import secrets
import threading
import time
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass
from typing import Any

import orjson
import pyarrow as pa

from tondo.app.governance.erasure.results import ErasureResult
from tondo.app.governance.erasure.service.proof import read_proof, write_proof
from tondo.app.governance.erasure.service.scope import ErasureScope
from tondo.app.installation.follower_registry import Follower, FollowerRegistry
from tondo.app.installation.home import Home
from tondo.app.installation.stores.installation import Installation
from tondo.app.times import format_time
from tondo.features.system.keyring import Keyring, secret_id
from tondo.serving.prediction_logs.buffer import table_name

_CONFIRMATION_TIMEOUT_S, _POLL_INTERVAL_S = 15.0, 0.25


@dataclass(frozen=True, slots=True)
class ErasedRows:
    """Recognizes logged predictions about erased entities by keyed hashes of their keys.

    For each log table, ``keys`` has the sets of request fields that hold the key. ``features`` has
    the columns that may contain it, and whether numbers can match. ``secret_id`` names the secret
    of the hashes, which those from release 1.0 lack.
    """

    salt: str
    digests: Collection[str]
    keys: Mapping[str, Sequence[Sequence[str]]]
    features: Mapping[str, Mapping[str, bool]]
    secret_id: str = ""

    @classmethod
    def from_scope(cls, scope: ErasureScope) -> ErasedRows:
        """Describes the rows that an erasure removes from the lake's prediction logs."""
        tables = {*map(table_name, scope.inventory.models)}
        tables.update(
            t for f in FollowerRegistry(scope.platform.home).followers() for t in f.tables
        )
        logs, salt = [*filter(scope.should_search_log, tables)], secrets.token_hex(16)
        has_simple_key = len(scope.subject.entity.keys) == 1
        secret = scope.platform.lake_location.keyring.own_secret()
        hash_key = _hash_key(salt, secret)
        return cls(
            salt,
            sorted(_digest(hash_key, map(_as_text, key)) for key in scope.subject.keys),
            {name: [*map(list, scope.log(name).erased)] for name in logs},
            {name: dict(scope.log_key_values(name)) for name in logs if has_simple_key},
            secret_id(secret),
        )

    def remove_from(self, table: str, rows: pa.Table, keyring: Keyring) -> pa.Table:
        """Returns the rows of a prediction log that are not about the erased entities."""
        features = {n: v for n, v in self.features.get(table, {}).items() if n in rows.schema.names}
        key_columns, digests = self.keys.get(table, ()), frozenset(self.digests)
        if (secret := keyring.find(self.secret_id) if self.secret_id else "") is None:
            return rows.slice(0, 0)  # any of them may be about the erased entities
        hash_key = _hash_key(self.salt, secret)

        def is_erased(row: Mapping[str, Any]) -> bool:
            fields = orjson.loads(row["request"]) | orjson.loads(row["entities"])
            candidates = itertools.chain(
                *(itertools.product(*(_texts(fields.get(n)) for n in ns)) for ns in key_columns),
                *(
                    zip(_texts(row[name], may_be_number))
                    for name, may_be_number in features.items()
                ),
            )
            return any(_digest(hash_key, key) in digests for key in candidates)

        if not (key_columns or features):
            return rows
        values = rows.select(["request", "entities", *features]).to_pylist()
        return rows.filter(pa.array([not is_erased(row) for row in values], pa.bool_()))


def notify_followers(
    scope: ErasureScope, proofs: Collection[str], *, is_finished: bool
) -> list[str]:
    """Records an erasure's start or end for the followers, and returns their names."""
    return FollowerRegistry(scope.platform.home).record_erasure(
        proofs, lambda: asdict(ErasedRows.from_scope(scope)), is_finished=is_finished
    )


def lease_ends(home: Home, proofs: Collection[str]) -> dict[str, str | None]:
    """Returns when each follower stops serving what was just erased, or None if it has no lease.

    A follower renews its lease only after it has applied the erasure, so these times are final.
    """
    registry = FollowerRegistry(home)
    return {
        each.name: format_time(each.lease_ends_at) if each.lease_ends_at else None
        for each in (*registry.abandoning(proofs), *registry.followers())
    }


def record_confirmation(platform: Installation, follower: Follower, proofs: Iterable[str]) -> None:
    """Moves a follower from the unconfirmed to the confirmed followers in these proofs."""
    folder = platform.home.erasures
    with FollowerRegistry(platform.home).log_lock():
        for erasure_id in proofs:
            with suppress(FileNotFoundError):  # a repeated erasure that found nothing has no proof
                proof = read_proof(folder, erasure_id)
                if proof["state"] != "begun" and follower.name in (
                    names := proof.get("unconfirmedFollowers", [])
                ):
                    names.remove(follower.name)
                    confirmed = proof.setdefault("confirmedFollowers", {})
                    confirmed[follower.name] = format_time(platform.clock.now())
                    write_proof(folder, proof)


def await_confirmations(platform: Installation, result: ErasureResult) -> ErasureResult:
    """Gives the followers a few seconds to confirm, and returns the updated result."""
    deadline = time.monotonic() + _CONFIRMATION_TIMEOUT_S * (platform.cluster() is not None)
    while result.get("unconfirmedFollowers") and time.monotonic() < deadline:
        threading.Event().wait(_POLL_INTERVAL_S)
        proof = read_proof(platform.home.erasures, result["erasure"])
        if proof["state"] != "begun":
            result["unconfirmedFollowers"] = proof.get("unconfirmedFollowers", [])
            result["confirmedFollowers"] = proof.get("confirmedFollowers", {})
    return result


def _texts(cell: Any, may_be_number: bool = True) -> Iterator[str]:
    """Yields each scalar in a value as text, since one key can be stored as 7, 7.0 or "7"."""
    if isinstance(cell, dict | list | tuple):
        for item in cell.items() if isinstance(cell, dict) else cell:
            yield from _texts(item, may_be_number)
    elif isinstance(cell, str) or (cell is not None and may_be_number):
        yield _as_text(cell)


def _as_text(value: Any) -> str:
    return str(int(value) if isinstance(value, float) and value.is_integer() else value)


def _hash_key(salt: str, secret: str) -> bytes:
    return hashlib.blake2b(f"{secret}{salt}".encode()).digest() if secret else salt.encode()


def _digest(hash_key: bytes, key: Iterable[str]) -> str:
    return hashlib.blake2b(orjson.dumps([*key]), digest_size=16, key=hash_key).hexdigest()
