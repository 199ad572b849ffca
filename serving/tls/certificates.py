"""Reads and validates certificates and their private keys."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
)

from tondo.features.durations import SECOND
from tondo.features.errors import BadInput

PrivateKey = rsa.RSAPrivateKey | ec.EllipticCurvePrivateKey
_MIN_RSA_BITS, _CURVES = 2048, ("secp256r1", "secp384r1")
"""The keys that HAProxy, gRPC and browsers all accept."""


@dataclass(frozen=True, slots=True)
class KeyPair:
    """A private key and its certificate. ``others`` are the remaining certificates of the file."""

    certificate: x509.Certificate
    key: PrivateKey
    others: tuple[x509.Certificate, ...] = ()

    @property
    def certificates_pem(self) -> str:
        """All certificates, starting with that of the key."""
        chain = (self.certificate, *self.others)
        return "".join(certificate.public_bytes(Encoding.PEM).decode() for certificate in chain)

    @property
    def host_names(self) -> list[str]:
        """The DNS names for which the certificate is valid."""
        return [
            name
            for extension in self.certificate.extensions
            if isinstance(extension.value, x509.SubjectAlternativeName)
            for name in extension.value.get_values_for_type(x509.DNSName)
        ]

    @property
    def key_pem(self) -> str:
        """The private key, without a password."""
        return self.key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()


def read_key_pair(certificate_file: str | Path, key_file: str | Path, now: int) -> KeyPair:
    """Reads two PEM files.

    Raises BadInput unless they are complete, belong together, and are valid at ``now`` (UTC µs).
    """
    certificates, key = _read_certificates(certificate_file), _read_key(key_file)
    matches = [each for each in certificates if each.public_key() == key.public_key()]
    if not matches:
        raise BadInput(
            f"the key in {key_file} does not belong to the certificate in {certificate_file}",
            "Replace both files with a certificate and its own key.",
        )
    certificate = max(matches, key=lambda match: match.not_valid_after_utc)
    start, end = certificate.not_valid_before_utc, certificate.not_valid_after_utc
    if not start <= to_datetime(now) <= end:
        raise BadInput(
            f"the certificate in {certificate_file} is valid only from {start:%Y-%m-%d %H:%M} "
            f"to {end:%Y-%m-%d %H:%M} UTC",
            "Renew the certificate, or correct this machine's clock.",
        )
    return KeyPair(certificate, key, tuple(each for each in certificates if each != certificate))


def to_datetime(time: int) -> datetime:
    """Converts UTC µs to the type that certificates use."""
    return datetime.fromtimestamp(time // SECOND, UTC)


def _read_certificates(path: str | Path) -> list[x509.Certificate]:
    content = _read(path)
    try:
        # The parser would skip an unfinished certificate at the end of a chain.
        is_complete = content.count(b"-----") == 4 * content.count(b"-----END")
        certificates = x509.load_pem_x509_certificates(content) if is_complete else []
    except ValueError:
        certificates = []
    if not certificates:
        raise BadInput(
            f"{path} is incomplete or contains no certificate",
            "Save the whole certificate chain there, in PEM format.",
        )
    return certificates


def _read_key(path: str | Path) -> PrivateKey:
    try:
        key = load_pem_private_key(_read(path), password=None)
    except ValueError, TypeError, UnsupportedAlgorithm:
        raise BadInput(
            f"{path} is incomplete, has a password or contains no private key",
            "Save the key there in PEM format, without a password.",
        ) from None
    if isinstance(key, rsa.RSAPrivateKey) and key.key_size >= _MIN_RSA_BITS:
        return key
    if isinstance(key, ec.EllipticCurvePrivateKey) and key.curve.name in _CURVES:
        return key
    raise BadInput(
        f"the key in {path} is too short or of an unsupported type",
        f"Use RSA with at least {_MIN_RSA_BITS} bits, or ECDSA with P-256 or P-384.",
    )


def _read(path: str | Path) -> bytes:
    try:
        return Path(path).read_bytes()
    except OSError as error:
        raise BadInput(
            f"{path} cannot be read: {error.strerror}",
            "Make the file readable for the user who runs Tondo, on every node.",
        ) from None
