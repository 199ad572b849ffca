"""Reads and writes erasure proofs. A proof stores only a salted hash of the erased key."""

from __future__ import annotations

import hashlib
import secrets
from collections.abc import Callable, Iterator
from pathlib import Path

import orjson

from tondo.app.governance.erasure.results import ErasureRecord
from tondo.features.definitions.subject import Subject
from tondo.features.system.files import write_private_file

_SALT_BYTES = 32


def key_hash(folder: Path, subject: Subject) -> str:
    """Hashes the entity name and all keys with scrypt, using a secret per-installation salt."""
    path = folder / "salt"
    if not path.exists():
        folder.mkdir(parents=True, exist_ok=True)
        write_private_file(path, secrets.token_hex(_SALT_BYTES))
    salt = bytes.fromhex(path.read_text())
    payload = b"".join([subject.entity.name.encode(), *subject.encoded_keys])
    return f"scrypt:{hashlib.scrypt(payload, salt=salt, n=2**14, r=8, p=1, dklen=32).hex()}"


def read_proofs(folder: Path) -> Iterator[ErasureRecord]:
    """Yields all erasure proofs in a folder, oldest first."""
    yield from (orjson.loads(path.read_bytes()) for path in sorted(folder.glob("*.json")))


def read_proof(folder: Path, erasure_id: str) -> ErasureRecord:
    """Returns the proof with this ID, which must exist."""
    proof: ErasureRecord = orjson.loads((folder / f"{erasure_id}.json").read_bytes())
    return proof


def latest_proof(folder: Path, hashed_key: str) -> ErasureRecord | None:
    """Returns the latest proof for a hashed key, finished or not."""
    matching_proofs = [proof for proof in read_proofs(folder) if proof["key"] == hashed_key]
    return matching_proofs[-1] if matching_proofs else None


def write_proof(folder: Path, proof: ErasureRecord) -> Path:
    """Writes a proof with owner-only permissions, replacing any proof with the same ID.

    What the replaced proof says was erased is added to ``proof`` as ``earlierAttempts``.
    """
    path = folder / f"{proof['erasure']}.json"
    if path.exists():
        stored = read_proof(folder, proof["erasure"])
        attempts = stored.get("earlierAttempts", [])
        if stored["state"] == "incomplete" and stored["places"] != proof.get("places"):
            places = [place for place in stored["places"] if place["rows"]]
            attempts += [{"rows": stored["rows"], "places": places}] if places else []
        if attempts:
            proof["earlierAttempts"] = attempts
    write_private_file(path, orjson.dumps(proof, option=orjson.OPT_INDENT_2).decode())
    return path


def redact_proof(proof: ErasureRecord, can_view: Callable[[str], bool]) -> ErasureRecord:
    """Returns a copy of a proof without details of projects the caller cannot access."""
    proof = proof.copy()
    proof.pop("earlierAttempts", None)
    proof["projects"] = list(filter(can_view, proof.get("projects", ())))
    if "places" not in proof:
        return proof
    # Earlier releases did not record which projects own a location.
    locations = [
        p for p in proof["places"] if "projects" in p and all(map(can_view, p["projects"]))
    ]
    leftovers = [f"{len(proof['left'])} findings; ask an operator for the details"]
    proof.pop("backups", None)
    proof.pop("confirmedFollowers", None)
    proof.pop("followerLeases", None)
    if count := len(proof.get("unconfirmedFollowers", ())):
        proof["unconfirmedFollowers"] = [f"{count} in all; ask an operator for their names"]
    proof.pop("keysWithoutRows", None)
    proof.pop("rebuiltViews", None)
    proof.pop("unresolvedTables", None)
    return {
        **proof,
        "places": locations,
        "rows": sum(location["rows"] for location in locations),
        "left": leftovers if proof["left"] else [],
        "undecided": [],
        "related": [],
        "remains": [],
        "materializeAgain": [],
    }
