"""The TLS settings as Serve's own processes see them, which have only their environment."""

from __future__ import annotations

import os
from dataclasses import dataclass

import orjson

TLS_VARIABLE = "_TONDO_TLS"


@dataclass(frozen=True, slots=True)
class TlsOptions:
    """Which links are encrypted. The default is none.

    With a certificate, ``local_port`` serves plain HTTP on loopback. ``folder`` is private to the
    node, and holds the copies of certificates that HAProxy reads.
    """

    certificate_file: str = ""
    key_file: str = ""
    local_port: int = 0
    between_nodes: bool = False
    folder: str = ""

    @classmethod
    def from_environment(cls) -> TlsOptions:
        """Returns the options with which this node was started."""
        return cls(**orjson.loads(os.environ.get(TLS_VARIABLE, "{}")))

    def to_json(self) -> str:
        """Returns the value of the environment variable."""
        return orjson.dumps(self).decode()

    @property
    def copy_file(self) -> str:
        """The node's copy of the last valid certificate and key for clients, or ""."""
        return self.folder and f"{self.folder}/clients.pem"
