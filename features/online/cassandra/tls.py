"""Verifies the certificates of Cassandra nodes by name.

The driver knows nodes only by their addresses, which most certificates do not contain. So a node
may also prove the name of a contact point, or a name below one, as the pods of a Kubernetes Service
have. DNS alone never makes a name trusted. OpenSSL checks one name per handshake.
"""

from __future__ import annotations

import socket
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any

from cassandra.io.libevreactor import LibevConnection

NAME_MISMATCH = "mismatch, certificate is not valid for"
"""Part of Python's error message. The driver keeps only the text of the error."""


def verifying_connection_class(contact_points: Sequence[str]) -> type[Any]:
    """Returns a connection class for the driver that accepts the contact points' names."""
    addresses = {name.rstrip(".").lower(): _resolve(name) for name in contact_points}
    host_names = [name for name in addresses if name not in addresses[name]]

    def trusted_names(address: str) -> Iterator[str]:
        yield from (name for name in host_names if address in addresses[name])
        yield address
        yield from (name for name in host_names if address not in addresses[name])
        if host_names:
            with suppress(OSError):
                own_name = socket.gethostbyaddr(address)[0].lower()
                if any(own_name.endswith(f".{name}") for name in host_names):
                    yield own_name

    class VerifyingConnection(LibevConnection):  # type: ignore[misc]
        def _connect_socket(self) -> None:
            mismatches = []
            for name in trusted_names(self.endpoint.address):
                self.ssl_options = {"server_hostname": name}
                try:
                    super()._connect_socket()
                except OSError as error:
                    if NAME_MISMATCH not in str(error):
                        raise
                    mismatches.append(error)
                else:
                    return
            raise mismatches[0]

    return VerifyingConnection


def _resolve(name: str) -> set[str]:
    try:
        return {str(info[4][0]) for info in socket.getaddrinfo(name, None)}
    except OSError:  # the driver skips such a contact point
        return set()
