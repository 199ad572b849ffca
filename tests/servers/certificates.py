"""Certificates for servers of the tests' own, by an authority that only they know."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path
from typing import NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from cryptography.x509.oid import NameOID


class Certificates(NamedTuple):
    """Files in PEM format: the authority's certificate, a server's, and the server's key."""

    authority: Path
    server: Path
    key: Path


def certificates(folder: Path, *host_names: str) -> Certificates:
    """Those of a server on the loopback network, or of one that has only these names."""
    made = Certificates(*(folder / name for name in ("ca.pem", "server.pem", "server.key")))
    if made.key.exists():
        return made
    authority, server = (
        ec.generate_private_key(ec.SECP256R1()),
        ec.generate_private_key(ec.SECP256R1()),
    )
    own = _named("authority", authority, "authority").add_extension(
        x509.BasicConstraints(ca=True, path_length=0), critical=True
    )
    # Python verifies strictly, so it needs the key usage and the identifiers.
    unused = dict.fromkeys(("content_commitment", "key_encipherment", "data_encipherment"), False)
    unused |= dict.fromkeys(("key_agreement", "encipher_only", "decipher_only"), False)
    usage = x509.KeyUsage(digital_signature=True, key_cert_sign=True, crl_sign=True, **unused)
    key_id = x509.SubjectKeyIdentifier.from_public_key(authority.public_key())
    own = own.add_extension(usage, critical=True).add_extension(key_id, critical=False)
    names = [x509.DNSName(name) for name in host_names]
    address = x509.SubjectAlternativeName(names or [x509.IPAddress(ip_address("127.0.0.1"))])
    theirs = _named("server", server, "authority").add_extension(address, critical=False)
    issuer_id = x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(key_id)
    theirs = theirs.add_extension(issuer_id, critical=False)
    for path, builder in ((made.authority, own), (made.server, theirs)):
        path.write_bytes(builder.sign(authority, hashes.SHA256()).public_bytes(Encoding.PEM))
    plain = server.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    made.key.write_bytes(plain)
    return made


def _named(name: str, key: ec.EllipticCurvePrivateKey, issuer: str) -> x509.CertificateBuilder:
    now = datetime.now(UTC)
    return (
        x509.CertificateBuilder()
        .subject_name(_name(name))
        .issuer_name(_name(issuer))
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - timedelta(hours=1))
        .not_valid_after(now + timedelta(days=1))
    )


def _name(name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
