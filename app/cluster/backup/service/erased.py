"""Determines which erasures have been applied to a backup."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Sequence
from itertools import chain
from pathlib import Path

import orjson

from tondo.app.cluster.backup.results import ErasedBackup
from tondo.app.cluster.backup.service.copying import DIGESTS_FILE


def content_digest(backup: Path) -> str:
    """Returns a digest of a backup's contents, which changes when data is erased from it."""
    return f"sha256:{hashlib.sha256((backup / DIGESTS_FILE).read_bytes()).hexdigest()}"


def undone_erasures(proofs: Path, restored_proofs: Path, backup: Path) -> Iterator[str]:
    """Yields the ids of the erasures in ``proofs`` that restoring the backup may undo."""
    rows_by_proof = {
        path: orjson.loads(path.read_bytes()).get("backups", ()) for path in proofs.glob("*.json")
    }
    digests = _earlier_digests(content_digest(backup), [*chain(*rows_by_proof.values())])
    for path, rows in sorted(rows_by_proof.items()):
        restored_proof = restored_proofs / path.name
        if restored_proof.exists() and orjson.loads(restored_proof.read_bytes())["state"] == "done":
            continue
        if not any(row.get("digest") in digests and not row["left"] for row in rows):
            yield path.stem


def _earlier_digests(digest: str, rows: Sequence[ErasedBackup]) -> set[str]:
    """Returns a backup's digest, and those that it had before erasures rewrote it."""
    previous = {row["digest"]: row["previousDigest"] for row in rows if "previousDigest" in row}
    digests = {digest}
    while digest := previous.pop(digest, ""):
        digests.add(digest)
    return digests
