"""The node's own certificate, which HAProxy and the replicas share with Ray."""

from __future__ import annotations

import os
import ssl
from dataclasses import astuple, dataclass

_FILE_VARIABLES = ("RAY_TLS_SERVER_CERT", "RAY_TLS_SERVER_KEY", "RAY_TLS_CA_CERT")
RAY_TLS_VARIABLES = ("RAY_USE_TLS", *_FILE_VARIABLES)


@dataclass(frozen=True, slots=True)
class NodeFiles:
    """The paths of a node's certificate, its key, and the CAs that it trusts."""

    certificate: str
    key: str
    authorities: str

    @classmethod
    def from_environment(cls) -> NodeFiles:
        """Returns the files with which Ray was started on this node."""
        return cls(*(os.environ[name] for name in _FILE_VARIABLES))

    def to_environment(self) -> dict[str, str]:
        """Returns the variables that make Ray use these files."""
        return dict(zip(RAY_TLS_VARIABLES, ("1", *astuple(self)), strict=True))

    def server_context(self) -> ssl.SSLContext:
        """Returns the context of a server that accepts only the cluster's nodes."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(self.certificate, self.key)
        context.load_verify_locations(self.authorities)
        context.verify_mode = ssl.CERT_REQUIRED
        return context
