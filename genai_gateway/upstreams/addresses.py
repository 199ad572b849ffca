"""Restricts which IP addresses the gateway can connect to, to prevent SSRF."""

from __future__ import annotations

import asyncio
import ipaddress
import socket
from urllib.parse import urlsplit

from tondo.genai_gateway.errors import ConfigurationError, UpstreamFailed

# Metadata services that are not link-local: AWS and Google (IPv6), Alibaba, Oracle, Azure.
_METADATA_ADDRESSES = frozenset(
    {"fd00:ec2::254", "fd20:ce::254", "100.100.100.200", "192.0.0.192", "168.63.129.16"}
)


async def resolve_host(host: str, port: int, private: bool) -> list[str]:
    """Resolves a hostname to its allowed IP addresses. Raises UpstreamFailed if none remain."""
    loop = asyncio.get_running_loop()
    try:
        entries = await loop.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    except OSError, UnicodeError:
        raise UpstreamFailed("the upstream's hostname could not be resolved") from None
    addresses = list(dict.fromkeys(str(entry[4][0]) for entry in entries))
    allowed_addresses = [address for address in addresses if is_address_allowed(address, private)]
    if not allowed_addresses:
        raise UpstreamFailed("the upstream resolves only to blocked IP addresses")
    return allowed_addresses


def is_address_allowed(address: str, private: bool) -> bool:
    """Returns whether an IP address is allowed. Set ``private`` to allow private networks.

    Link-local addresses and cloud metadata services are always blocked.
    """
    ip = ipaddress.ip_address(address.partition("%")[0])
    mapped_ipv4 = getattr(ip, "ipv4_mapped", None)
    ip = mapped_ipv4 or ip
    if ip.is_link_local or ip.is_multicast or ip.is_unspecified or str(ip) in _METADATA_ADDRESSES:
        return False
    return private or ip.is_global


def validate_base_url(url: str, private: bool) -> str:
    """Validates a provider's base URL and returns it without a trailing slash.

    Raises ConfigurationError if the URL is malformed or its host is blocked.
    """
    parts = urlsplit(url)
    if parts.scheme not in ("http", "https") or not parts.hostname:
        raise ConfigurationError(f"{url!r} is not an http or https URL")
    if parts.username or parts.query or parts.fragment:
        raise ConfigurationError(
            f"the base URL for {parts.hostname} may contain only a scheme, host, port and path",
            "Remove any credentials, query and fragment. Pass secrets as env:NAME or file:PATH.",
        )
    if not _is_host_allowed(parts.hostname, private):
        raise ConfigurationError(
            f"{parts.hostname} is a private network address",
            "Set private: true for this provider to allow it.",
        )
    return url.rstrip("/")


def _is_host_allowed(host: str, allow_private: bool) -> bool:
    try:
        return is_address_allowed(host, allow_private)
    except ValueError:
        return allow_private or host != "localhost"
