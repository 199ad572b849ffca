"""Which erasures a backup already reflects."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from pathlib import Path

import orjson

from tondo.app.backup.service.copying import DIGESTS


def content_digest(backup: Path) -> str:
    """Identifies the files of a backup. Its name does not: an uncleaned copy has the same one."""
    return f"sha256:{hashlib.sha256((backup / DIGESTS).read_bytes()).hexdigest()}"


def undone_erasures(proofs: Path, restored_proofs: Path, backup: Path) -> Iterator[str]:
    """The ids of the erasures in ``proofs`` whose data a restore of the backup may bring back."""
    digest = content_digest(backup)
    for path in sorted(proofs.glob("*.json")):
        restored = restored_proofs / path.name
        if restored.exists() and orjson.loads(restored.read_bytes())["state"] == "done":
            continue
        backups = orjson.loads(path.read_bytes()).get("backups", ())
        if not any(row.get("digest") == digest and not row["left"] for row in backups):
            yield path.stem
