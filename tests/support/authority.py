"""A private CA made with the ``openssl`` command, as an operator would make it."""

from __future__ import annotations

import socket
import ssl
import subprocess
from pathlib import Path

NAME = "tondo.example.test"
"""A name that no DNS server knows."""
EC, RSA = "ec -pkeyopt ec_paramgen_curve:P-256", "rsa:2048"


class Authority:
    """A root CA whose files are in ``folder``."""

    def __init__(self, folder: Path, days: int = 3650) -> None:
        folder.mkdir(exist_ok=True)
        self.folder = folder
        options = f"-days {days} -subj /CN=authority -addext keyUsage=keyCertSign"
        self.certificate, self.key = self._create("ca", EC, options)

    def issue(
        self, stem: str, name: str = NAME, key: str = EC, days: int = 90
    ) -> tuple[Path, Path]:
        """Returns a new certificate for one DNS name, and its key. ``stem`` is its common name."""
        options = (
            f"-CA ca.crt -CAkey ca.key -days {days} -subj /CN={stem} "
            f"-addext subjectAltName=DNS:{name} -addext basicConstraints=CA:FALSE"
        )
        return self._create(stem, key, options)

    def client_context(self) -> ssl.SSLContext:
        """Returns a context that trusts only this CA."""
        return ssl.create_default_context(cafile=self.certificate)

    def served(self, port: int, name: str = NAME) -> str:
        """Verifies the certificate of a port on loopback, and returns its common name."""
        context = self.client_context()
        context.set_alpn_protocols(["h2", "http/1.1"])
        with (
            socket.create_connection(("127.0.0.1", port), 30) as plain,
            context.wrap_socket(plain, server_hostname=name) as connection,
        ):
            return connection.getpeercert()["subject"][0][0][1]

    def _create(self, stem: str, key: str, options: str) -> tuple[Path, Path]:
        command = f"openssl req -x509 -nodes -newkey {key} -out {stem}.crt -keyout {stem}.key"
        arguments = f"{command} {options}".split()
        subprocess.run(arguments, cwd=self.folder, check=True, capture_output=True)
        return self.folder / f"{stem}.crt", self.folder / f"{stem}.key"


def replace_files(targets: tuple[Path, ...], sources: tuple[Path, ...]) -> None:
    """Overwrites files one by one, and not atomically."""
    for target, source in zip(targets, sources, strict=True):
        target.write_bytes(source.read_bytes())
