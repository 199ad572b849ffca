"""Issues the certificate with which a node authenticates to other nodes, or to its clients."""

from __future__ import annotations

import socket
from collections.abc import Iterable, Sequence
from contextlib import suppress
from datetime import datetime
from ipaddress import ip_address
from pathlib import Path

import psutil
from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from tondo.app.errors import BadInput
from tondo.app.installation.settings import TlsSettings
from tondo.features.system.clock import SystemClock
from tondo.features.system.files import write_private_file
from tondo.serving.tls.certificates import KeyPair, PrivateKey, read_key_pair
from tondo.serving.tls.nodes import NodeFiles

_CA_HINT = (
    "Create a CA with: openssl req -x509 -newkey rsa:3072 -nodes -days 3650 "
    "-subj /CN=tondo-nodes -out node-ca.crt -keyout node-ca.key"
)


def issue_node_certificate(
    tls: TlsSettings, folder: Path, names: Sequence[str] = ()
) -> dict[str, str]:
    """Writes this node's certificate to ``folder``, and returns the variables that Ray needs.

    It is for the machine's addresses, its host name, ``tls.names`` and ``names``. Without a CA in
    the settings, there are no variables. Raises BadInput if the CA cannot be used.
    """
    if not tls.node_ca_file:
        return {}
    now = SystemClock().now()
    authority = read_authority(tls, now)
    files = node_files(folder)
    key: PrivateKey = ec.generate_private_key(ec.SECP256R1())
    subjects = [_to_subject(name) for name in (*_machine_names(), *tls.host_names, *names)]
    # Ray may be running, and its new processes read these files. So the key and the names stay.
    with suppress(BadInput, ValueError, TypeError, InvalidSignature):
        previous = read_key_pair(files.certificate, files.key, now)
        previous.certificate.verify_directly_issued_by(authority.certificate)
        key, extensions = previous.key, previous.certificate.extensions
        subjects += extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    pair = _sign(authority, key, dict.fromkeys(subjects))
    write_private_file(Path(files.authorities), authority.certificates_pem)
    write_private_file(Path(files.key), pair.key_pem)
    write_private_file(Path(files.certificate), pair.certificates_pem)
    return files.to_environment()


def node_files(folder: Path) -> NodeFiles:
    """Returns the paths of the files that ``issue_node_certificate`` writes."""
    return NodeFiles(str(folder / "node.crt"), str(folder / "node.key"), str(folder / "ca.crt"))


def read_authority(tls: TlsSettings, now: int) -> KeyPair:
    """Reads the nodes' CA. Raises BadInput if Ray would reject the certificates that it signs."""
    authority = read_key_pair(tls.node_ca_file, tls.node_ca_key_file, now)
    certificate = authority.certificate
    is_ca = any(
        isinstance(extension.value, x509.BasicConstraints) and extension.value.ca
        for extension in certificate.extensions
    )
    # With an intermediate CA, the nodes would have to trust everything that its root has signed.
    if not is_ca or certificate.issuer != certificate.subject:
        raise BadInput(f"{tls.node_ca_file} is not the certificate of a root CA", _CA_HINT)
    return authority


def create_authority(seed: bytes, start: datetime, end: datetime) -> KeyPair:
    """Creates a root CA. Those from the same secret 32 bytes accept each other's certificates."""
    key = ec.derive_private_key(int.from_bytes(seed) // 2 + 1, ec.SECP256R1())  # below its order
    key_id = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
    # The name is unique, so that a client can trust several installations.
    common_name = f"Tondo {key_id.digest.hex()[:16]}"
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name)])
    usage = x509.KeyUsage(
        digital_signature=False,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=True,
        crl_sign=True,
        encipher_only=False,
        decipher_only=False,
    )
    builder = (
        x509.CertificateBuilder(
            name, name, key.public_key(), x509.random_serial_number(), start, end
        )
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(key_id, critical=False)
    )
    return KeyPair(builder.sign(key, SHA256()), key)


def _machine_names() -> list[str]:
    addresses = [
        address.address.partition("%")[0]
        for interface in psutil.net_if_addrs().values()
        for address in interface
        if address.family in (socket.AF_INET, socket.AF_INET6)
    ]
    return ["localhost", "127.0.0.1", "::1", socket.gethostname(), *addresses]


def _to_subject(name: str) -> x509.GeneralName:
    with suppress(ValueError):
        return x509.IPAddress(ip_address(name))
    if not name or not name.isascii() or set(name) & set(":/, "):
        raise BadInput(
            f"{name!r} is not a host name or an IP address",
            "Give one name without a port, such as head.example.com.",
        )
    return x509.DNSName(name)


def _sign(authority: KeyPair, key: PrivateKey, subjects: Iterable[x509.GeneralName]) -> KeyPair:
    issuer = authority.certificate
    usages = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
    builder = (
        x509.CertificateBuilder()
        .subject_name(x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "A node of Tondo")]))
        .issuer_name(issuer.subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        # Ray's processes read their certificate only once, so it lasts as long as the CA.
        .not_valid_before(issuer.not_valid_before_utc)
        .not_valid_after(issuer.not_valid_after_utc)
        .add_extension(x509.SubjectAlternativeName(subjects), critical=False)
        .add_extension(x509.ExtendedKeyUsage(usages), critical=False)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
    )
    with suppress(x509.ExtensionNotFound):  # tells an old and a new CA of the same name apart
        key_id = issuer.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value
        issuer_id = x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(key_id)
        builder = builder.add_extension(issuer_id, critical=False)
    return KeyPair(builder.sign(authority.key, SHA256()), key)
