"""A program that starts Serve on a node with TLS, and checks who can connect to its ports."""

from __future__ import annotations

import os
import ssl
import sys
from pathlib import Path

import httpx
import pytest
import ray
from ray import serve

from tests.support.app.installation import assert_eventually
from tests.support.authority import Authority
from tondo.app.installation.node_certificate import issue_node_certificate
from tondo.app.installation.settings import TlsSettings
from tondo.features.system.ray_internals.connection import refresh_auth_mode
from tondo.features.system.ray_internals.start import start_private_ray
from tondo.serving.front_door.on_ray import set_in_rotation
from tondo.serving.tls.nodes import NodeFiles
from tondo.serving.web.response_buffering import enable_write_coalescing

ADDRESS = "127.0.0.2"


@serve.deployment
class Replica:
    """Uses the predictors' HTTP protocol."""

    def __init__(self) -> None:
        enable_write_coalescing()

    async def __call__(self, request: object) -> bytes:
        return await request.body()


def check_ports(proxy_port: int, *server_ports: int) -> None:
    """Other nodes need a certificate, and the proxy follows the rotation."""
    set_in_rotation(False)
    serve.start(http_options={"host": ADDRESS, "port": proxy_port})
    serve.run(Replica.bind())
    files, proxy = NodeFiles.from_environment(), f"http://{ADDRESS}:{proxy_port}"
    stranger, node = (ssl.create_default_context(cafile=files.authorities) for _ in range(2))
    node.load_cert_chain(files.certificate, files.key)

    def echoes(url: str, context: ssl.SSLContext = node) -> bool:
        with httpx.Client(verify=context, trust_env=False, timeout=60) as client:
            bodies = (b"a", b"b" * 3_000_000, b"c")
            return all(client.post(url, content=body).content == body for body in bodies)

    def health() -> int:
        return httpx.get(f"{proxy}/-/healthz", trust_env=False, timeout=60).status_code

    assert (echoes(proxy), health()) == (True, 503)
    set_in_rotation(True)
    assert_eventually(lambda: health() == 200, 60, "the proxy is in rotation")
    for port in server_ports:
        assert echoes(f"https://{ADDRESS}:{port}")
        for scheme in ("http", "https"):
            with pytest.raises((httpx.TransportError, ssl.SSLError)):
                echoes(f"{scheme}://{ADDRESS}:{port}", stranger)


if __name__ == "__main__":
    folder = Path(sys.argv[1])
    ca = Authority(folder)
    tls = TlsSettings.model_construct(node_ca_file=ca.certificate, node_ca_key_file=ca.key)
    os.environ.update(issue_node_certificate(tls, folder / "tls", [ADDRESS]))
    refresh_auth_mode()
    start_private_ray(num_cpus=1, _node_ip_address=ADDRESS, _temp_dir=str(folder))
    try:
        check_ports(*map(int, sys.argv[2:]))
    finally:
        serve.shutdown()
        ray.shutdown()
