"""Decides where a node's HAProxy listens, and which of its connections are encrypted."""

from __future__ import annotations

import re
from collections.abc import Sequence
from hashlib import sha256
from ipaddress import ip_address
from pathlib import Path

from tondo.features.system.clock import Clock
from tondo.features.system.files import atomic_write, unique_temp_path
from tondo.serving.tls.nodes import NodeFiles
from tondo.serving.tls.options import TlsOptions

LOOPBACK = "127.0.0.1"
_HTTPS_RULES = (
    "http-request set-header x-forwarded-proto https if { ssl_fc }",  # for the console's cookie
)
_REDIRECT_RULES = (
    # A replica sees the scheme of its own connection, which need not be that of the client.
    "http-request set-var(txn.tondo_host) req.hdr(host)",
    r"http-response replace-header location ^https?(:.*) %[ssl_fc,iif(https,http)]\1"
    " if { res.fhdr(location),word(2,/),strcmp(txn.tondo_host) eq 0 }",
)
_OUT_OF_ROTATION_RULES = (
    "http-after-response set-header connection close",  # clients return to the load balancer
    'http-request return status 503 content-type text/plain string "out of rotation"'
    " if { path -i /-/healthz }",
)
_REMOTE_SERVER_PATTERN = re.compile(r"^ +server \S+ (?!127\.0\.0\.1:|::1:)\S+", re.MULTILINE)
_HANDSHAKE_TIMEOUT = "1s"
"""The kernel accepts a plain connection at once, but a handshake waits for a busy replica."""


class Listeners:
    """Rewrites the configuration of one node. Raises BadInput if there is no valid certificate.

    HAProxy reads only our copies of certificates, so it can restart while their files are invalid.
    """

    def __init__(self, tls: TlsOptions, node_address: str, clock: Clock) -> None:
        self.is_in_rotation = True
        self._tls = tls
        self._is_single_machine = _is_loopback(node_address)
        self._certificate, self._digest = None, ""
        if tls.certificate_file:
            from tondo.serving.tls.renewal import RenewedCertificate

            files = tls.certificate_file, tls.key_file
            self._certificate = RenewedCertificate(*files, clock, tls.copy_file)
        self._server_options = _prepare_node_tls(Path(tls.folder)) if tls.between_nodes else ""
        self.refresh()

    def refresh(self) -> None:
        """Copies the certificate if it has been renewed, which changes the configuration."""
        if self._certificate is not None:
            pair = self._certificate.current().pair
            digest = sha256(pair.certificates_pem.encode()).hexdigest()
            if digest != self._digest:
                _write_secret(Path(self._tls.copy_file), pair.certificates_pem + pair.key_pem)
                self._digest = digest

    def configure(self, text: str) -> str:
        """Returns Serve's configuration with this node's addresses and certificates."""
        text = _replace_bind(text, "listen stats", f"{LOOPBACK}:{{port}}")
        if self._is_single_machine:  # like Ray's own metrics
            text = _replace_bind(text, "frontend prometheus", f"{LOOPBACK}:{{port}}")
        options, rules = "", list[str]()
        if self._certificate is not None:
            # Retries and request counts are tested with HTTP/1.1; HAProxy would offer HTTP/2.
            options = f" ssl crt '{self._tls.copy_file}' ssl-min-ver TLSv1.2 alpn http/1.1"
            rules += [f"# {self._digest}", f"bind {LOOPBACK}:{self._tls.local_port}", *_HTTPS_RULES]
        if self._certificate is not None or self._server_options:
            rules += _REDIRECT_RULES
        if not self.is_in_rotation:
            rules += _OUT_OF_ROTATION_RULES
        if self._server_options:
            text = _REMOTE_SERVER_PATTERN.sub(lambda line: line[0] + self._server_options, text)
            text = re.sub(r"(?m)^( +timeout connect) \S+", rf"\1 {_HANDSHAKE_TIMEOUT}", text)
        suffix = "\n    ".join([options, *rules])
        return _replace_bind(text, "frontend http_frontend", "{host}:{port}", suffix)


def with_request_log(text: str, descriptors: Sequence[int]) -> str:
    """Makes the frontend log its requests, given a file descriptor for each of HAProxy's threads.

    Threads that share a descriptor drop lines when one of them waits for a core. HAProxy cannot
    choose a log by thread, so each thread gets a copy of the frontend.
    """
    match = re.search(r"(?m)^(frontend http_frontend)\n((?:(?:[ #].*)?\n)*)", text)
    if match is None:
        raise RuntimeError("Serve's configuration for HAProxy has no frontend")
    copies = []
    for thread, descriptor in enumerate(descriptors, 1):
        name = f"{match[1]}_{thread}" if thread > 1 else match[1]
        rules = re.sub(r"(?m)^ +bind .*", rf"\g<0> thread {thread}", match[2])
        copies.append(f"{name}\n    log fd@{descriptor} format raw local0\n{rules}")
    return text[: match.start()] + "".join(copies) + text[match.end() :]


def _replace_bind(text: str, section: str, address: str, suffix: str = "") -> str:
    """Changes a section's address, in which ``{host}`` and ``{port}`` are those it had."""
    match = re.search(rf"(?m)^{section}\n(?:(?:[ #].*)?\n)*? +bind ((\S*):(\d+))$", text)
    if match is None:  # HAProxy must not start without TLS because Ray has changed its template
        raise RuntimeError(f"Serve's configuration for HAProxy has no address for {section!r}")
    address = address.format(host=match[2], port=match[3])
    return text[: match.start(1)] + address + suffix + text[match.end(1) :]


def _prepare_node_tls(folder: Path) -> str:
    """Copies the node's certificate, and returns the options for replicas on other nodes."""
    files, path = NodeFiles.from_environment(), folder / "node.pem"
    _write_secret(path, Path(files.certificate).read_text() + Path(files.key).read_text())
    return f" ssl verify required ca-file '{files.authorities}' crt '{path}'"


def _write_secret(path: Path, text: str) -> None:
    with atomic_write(path, unique_temp_path(path), private=True) as temp_path:
        temp_path.write_text(text)


def _is_loopback(address: str) -> bool:
    try:
        return ip_address(address).is_loopback
    except ValueError:  # Ray also accepts a host name
        return address == "localhost"
