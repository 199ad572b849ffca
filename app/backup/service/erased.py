"""Determines which erasures have been applied to a backup."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from pathlib import Path

import orjson

from tondo.app.backup.service.copying import DIGESTS_FILE


def content_digest(backup: Path) -> str:
    """Returns a digest of a backup's contents, which changes when data is erased from it."""
    return f"sha256:{hashlib.sha256((backup / DIGESTS_FILE).read_bytes()).hexdigest()}"


def undone_erasures(proofs: Path, restored_proofs: Path, backup: Path) -> Iterator[str]:
    """Yields the ids of the erasures in ``proofs`` that restoring the backup may undo."""
    digest = content_digest(backup)
    for path in sorted(proofs.glob("*.json")):
        restored_proof = restored_proofs / path.name
        if restored_proof.exists() and orjson.loads(restored_proof.read_bytes())["state"] == "done":
            continue
        backups = orjson.loads(path.read_bytes()).get("backups", ())
        if not any(row.get("digest") == digest and not row["left"] for row in backups):
            yield path.stem
