"""Ed25519 signatures for verifying exports from other installations."""

from __future__ import annotations

import re
from dataclasses import dataclass
from pathlib import Path

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey

from tondo.app.errors import BadInput, DamagedData
from tondo.features.system.files import write_private_file

_PUBLIC_KEY_PATTERN = re.compile(r"ed25519:[0-9a-f]{64}")


@dataclass(frozen=True, slots=True)
class Signature:
    """A hex-encoded signature and the public ``key`` that verifies it."""

    key: str
    value: str

    def is_valid_for(self, content: bytes) -> bool:
        """Checks whether the signature is valid for ``content``."""
        try:
            public_key = Ed25519PublicKey.from_public_bytes(
                bytes.fromhex(validate_public_key(self.key)[8:])
            )
            public_key.verify(bytes.fromhex(self.value), content)
        except BadInput, InvalidSignature, ValueError:
            return False
        return True


def sign(path: Path, content: bytes) -> Signature:
    """Signs bytes with the private key at ``path``, created on first use (mode 0600)."""
    private_key = _load_or_create_private_key(path)
    return Signature(_format_public_key(private_key), private_key.sign(content).hex())


def installation_public_key(path: Path) -> str:
    """Returns this installation's public key, or "" if nothing has been signed yet."""
    return _format_public_key(_load_or_create_private_key(path)) if path.exists() else ""


def ensure_public_key(path: Path) -> str:
    """Returns this installation's public key, creating the private key if necessary."""
    return _format_public_key(_load_or_create_private_key(path))


def validate_public_key(text: str) -> str:
    """Validates and returns a public key string. Raises BadInput if it is malformed."""
    if not _PUBLIC_KEY_PATTERN.fullmatch(text):
        raise BadInput(
            f"{text!r} is not a valid installation key",
            "Use the key printed by `tondo models export` ('ed25519:' followed by 64 hex digits).",
        )
    return text


def _format_public_key(private_key: Ed25519PrivateKey) -> str:
    return f"ed25519:{private_key.public_key().public_bytes_raw().hex()}"


def _load_or_create_private_key(path: Path) -> Ed25519PrivateKey:
    if not path.exists():
        # If another process creates the key first, both must use that one.
        write_private_file(
            path, Ed25519PrivateKey.generate().private_bytes_raw().hex(), overwrite=False
        )
    try:
        return Ed25519PrivateKey.from_private_bytes(bytes.fromhex(path.read_text()))
    except ValueError:
        raise DamagedData(
            f"{path} does not contain a valid private key",
            "Restore it from a backup, or remove it to generate a new key. "
            "Other installations must then trust the new key.",
        ) from None
