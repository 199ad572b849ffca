"""A platform whose certificate comes from a private CA, and is renewed under load."""

from __future__ import annotations

import shutil
import threading
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

import httpx
import pytest
from tritonclient.grpc import InferenceServerClient

from tests.servers.process import ServerProcess
from tests.support.app.installation import Installation, assert_eventually, installed
from tests.support.app.shop import FAMILY, PROJECT, Body, prepare_home
from tests.support.authority import NAME, RSA, Authority, replace_files
from tests.support.ports import free_port, free_ports

pytestmark = [
    pytest.mark.thorough,
    pytest.mark.cluster,
    pytest.mark.newest_ray,
    pytest.mark.timeout(900),
]
PREDICT = f"/v1/models/{FAMILY}/predict"
Files = tuple[Path, Path]


def test_a_platform_with_tls(shop_project: Path, bodies: Sequence[Body], tmp_path: Path) -> None:
    authority = Authority(tmp_path / "authority")
    files = authority.issue("first")
    settings = {
        "TONDO_TLS_CERTIFICATE_FILE": str(files[0]),
        "TONDO_TLS_KEY_FILE": str(files[1]),
        "TONDO_TLS_LOCAL_PORT": str(free_port()),
        "TONDO_HTTP_API": "on",
        "TONDO_SERVING_REPLICAS": "1",
    }
    with installed(tmp_path, **settings) as empty:
        platform = replace(empty, folder=shutil.copytree(shop_project, tmp_path / PROJECT))
        mismatched = with_variables(platform, TONDO_TLS_KEY_FILE=str(authority.key))
        assert "does not belong" in mismatched.run("tondo", "up").stderr
        prepare_home(platform)
        assert f"https://{NAME}:{platform.port('TONDO_HTTP_PORT')}" in platform.tondo("up")
        platform.tondo("wait", f"Deployment/{FAMILY}", "--for", "Ready")
        assert platform.data("predict", FAMILY, "--example")["predictions"]
        check_renewal(platform, authority, files, bodies[0])
        check_remote_clients(platform, authority)
        check_follower(platform, authority, files, bodies[0])
        assert "keeping the previous TLS certificate" in platform.tondo("logs")


def with_variables(platform: Installation, **variables: str) -> Installation:
    return replace(platform, environment={**platform.environment, **variables})


def open_client(platform: Installation, authority: Authority, port: int) -> httpx.Client:
    return httpx.Client(
        base_url=f"https://localhost:{port}",
        headers={"Authorization": f"Bearer {platform.key}"},
        verify=authority.client_context(),
        trust_env=False,
        timeout=30,
    )


def check_renewal(platform: Installation, authority: Authority, files: Files, body: Body) -> None:
    """No request fails. The new certificate is also for localhost, which clients can resolve."""
    ports = platform.port("TONDO_HTTP_PORT"), platform.port("TONDO_SERVING_GRPC_PORT")
    renewed, done = authority.issue("second", f"{NAME},DNS:localhost", RSA), threading.Event()

    def predict(connection: str) -> set[int]:
        statuses = set()
        with open_client(platform, authority, ports[0]) as client:
            client.headers["Connection"] = connection
            while not done.wait(0.02):
                response = client.post(PREDICT, json=body, extensions={"sni_hostname": NAME})
                statuses.add(response.status_code)
        return statuses

    with ThreadPoolExecutor() as pool:
        results = pool.map(predict, ["keep-alive", "close"])
        try:
            replace_files(files[:1], renewed[:1])
            assert "does not belong" in platform.run("tondo", "doctor", "-o", "json").stdout
            assert {*map(authority.served, ports)} == {"first"}
            replace_files(files, renewed)
            assert_eventually(lambda: {*map(authority.served, ports)} == {"second"}, 30, "renewed")
            with InferenceServerClient(
                f"localhost:{ports[1]}", ssl=True, root_certificates=str(authority.certificate)
            ) as rpc:
                assert rpc.is_model_ready(
                    FAMILY, headers={"authorization": f"Bearer {platform.key}"}
                )
        finally:
            done.set()
        assert list(results) == [{200}, {200}]


def check_remote_clients(platform: Installation, authority: Authority) -> None:
    """Commands, the console and Ray's job client trust the CA as the manual says."""
    port, ca_file = platform.port("TONDO_HTTP_PORT"), str(authority.certificate)
    url, key = f"https://localhost:{port}", platform.key
    remote = with_variables(platform, TONDO_URL=url, TONDO_API_KEY=key)
    assert "SSL_CERT_FILE" in remote.run("tondo", "status").stderr
    remote = with_variables(remote, SSL_CERT_FILE=ca_file)
    with open_client(platform, authority, port) as browser:
        del browser.headers["Authorization"]
        link = remote.tondo("console", "--no-browser").strip()
        assert browser.get(link, follow_redirects=True).is_success
        assert [cookie.secure for cookie in browser.cookies.jar] == [True]
    submitter = with_variables(platform, RAY_JOB_HEADERS=f'{{"Authorization": "Bearer {key}"}}')
    options = "--address", url, "--verify", ca_file
    job = submitter.run("ray", "job", "submit", *options, "--", "tondo", "get", "Deployment")
    assert job.returncode == 0, job.stdout + job.stderr
    assert "returns" in job.stdout


def check_follower(platform: Installation, authority: Authority, files: Files, body: Body) -> None:
    """``tondo serve`` follows over TLS, and serves with the certificate too."""
    ports = free_ports(2)
    key = platform.tondo("keys", "create", "edge", "--only", f"follow/{FAMILY}").strip()
    variables = {
        "TONDO_HOME": str(platform.folder / "follower"),
        "TONDO_HTTP_PORT": str(ports[0]),
        "TONDO_HTTP_AUTH": "off",
        "TONDO_SERVING_GRPC_PORT": str(ports[1]),
        "TONDO_API_KEY": key,
        "TONDO_TLS_CERTIFICATE_FILE": str(files[0]),
        "TONDO_TLS_KEY_FILE": str(files[1]),
        "SSL_CERT_FILE": str(authority.certificate),
    }
    url = f"https://localhost:{platform.port('TONDO_HTTP_PORT')}"
    command = ["env", *(f"{name}={value}" for name, value in variables.items()), platform.python]
    command += ["-m", "tondo", "serve", "--follow", url, "--deployment", FAMILY]
    server = ServerProcess(command, platform.folder / "log", platform.folder)
    server.start(lambda: "ready at https://" in server.log.read_text(), 120)
    try:
        replace_files(files, authority.issue("third", f"{NAME},DNS:localhost"))
        assert {*map(authority.served, ports)} == {"third"}
        with open_client(platform, authority, ports[0]) as client:
            assert client.post(PREDICT, json=body).json()["predictions"]
    finally:
        server.kill()
