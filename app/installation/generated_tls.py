"""Generates the certificates for a server beyond loopback that has neither its own nor a proxy.

A single machine keeps a CA in its home. The nodes of a cluster share no disk, so each of them
derives the same CA from Ray's token, whose holders can already run code on all of them.
"""

from __future__ import annotations

import hashlib
import os
from datetime import UTC, datetime
from pathlib import Path
from shlex import quote
from typing import TYPE_CHECKING

from tondo.app.errors import SettingsError
from tondo.app.installation.home import Home
from tondo.app.installation.settings import Settings
from tondo.features.system.file_locks import file_lock
from tondo.features.system.files import read_password, write_private_file
from tondo.features.system.privacy import create_private_folder
from tondo.features.system.ray_token import ensure_private_token, token_file

if TYPE_CHECKING:
    from tondo.serving.tls.nodes import NodeFiles

_AUTHORITY_CERTIFICATE, _AUTHORITY_KEY = "authority.crt", "authority.key"
_VALIDITY = datetime(2020, 1, 1, tzinfo=UTC), datetime(2100, 1, 1, tzinfo=UTC)
"""Fixed, so that all nodes describe the same CA, and none has to renew it."""


def with_generated_files(settings: Settings, folder: Path) -> Settings:
    """Names the files in ``folder`` for each certificate that the settings need, and lack."""
    if not settings.requires_tls:
        return settings
    tls, files, paths = settings.tls, _node_files(folder), dict[str, str]()
    if not tls.certificate_file:
        paths |= {"certificate_file": files.certificate, "key_file": files.key}
    if not tls.node_ca_file:
        paths["node_ca_file"] = str(folder / _AUTHORITY_CERTIFICATE)
        paths["node_ca_key_file"] = str(folder / _AUTHORITY_KEY)
    return settings.model_copy(update={"tls": tls.model_copy(update=paths)})


def with_machine_certificate(settings: Settings) -> Settings:
    """Issues a certificate in the home if a single machine needs one, and adds its files."""
    if not settings.requires_tls or settings.tls.certificate_file:
        return settings
    from tondo.app.installation.node_certificate import issue_node_certificate

    home = Home(settings.home)
    home.make()
    folder = create_private_folder(home.tls)
    tls = with_generated_files(settings, folder).tls
    with file_lock(folder / "lock"):  # several servers may share a home
        if not settings.tls.node_ca_file and not (folder / _AUTHORITY_CERTIFICATE).exists():
            _write_authority(folder, os.urandom(32))
        is_wildcard = settings.http.host in ("", "0.0.0.0", "::")
        issue_node_certificate(tls, folder, () if is_wildcard else [settings.http.host])
    paths = {"certificate_file": tls.certificate_file, "key_file": tls.key_file}
    return settings.model_copy(update={"tls": settings.tls.model_copy(update=paths)})


def derive_authority(folder: Path) -> None:
    """Writes the CA that follows from Ray's token. Raises SettingsError if Ray has none."""
    ensure_private_token()
    file = token_file()
    token = read_password(str(file), "Ray") if file else os.environ.get("RAY_AUTH_TOKEN", "")
    if not token.strip():
        raise SettingsError(
            "TLS between the nodes needs Ray's token or a CA",
            "Run: unset RAY_AUTH_MODE\nOr set tls.node_ca_file, or tls.proxy if a proxy has TLS.",
        )
    # Anyone can see the CA's public key, so make it slow to test guesses of a weak token.
    seed = hashlib.scrypt(token.strip().encode(), salt=b"tondo CA", n=2**14, r=8, p=1, dklen=32)
    _write_authority(folder, seed)


def trust_hint(settings: Settings) -> str:
    """Says how clients can trust a generated certificate. Returns "" for any other."""
    if not settings.tls.certificate_file:
        return ""
    certificate = Path(settings.tls.certificate_file)
    files = _node_files(certificate.parent)
    if certificate != Path(files.certificate) or not Path(files.authorities).exists():
        return ""
    return (
        "TLS uses a generated certificate. Clients trust it with a copy of its CA: "
        f"export SSL_CERT_FILE={quote(files.authorities)}"
    )


def _node_files(folder: Path) -> NodeFiles:
    from tondo.app.installation.node_certificate import node_files  # loads cryptography

    return node_files(folder)


def _write_authority(folder: Path, seed: bytes) -> None:
    from tondo.app.installation.node_certificate import create_authority

    authority = create_authority(seed, *_VALIDITY)
    write_private_file(folder / _AUTHORITY_KEY, authority.key_pem)
    write_private_file(folder / _AUTHORITY_CERTIFICATE, authority.certificates_pem)
