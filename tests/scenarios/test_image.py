"""Builds the image with buildah. A base from debootstrap stands in for the public images."""

from __future__ import annotations

import json
import os
import re
import shutil
import ssl
import subprocess
from pathlib import Path

import pytest
from packaging.utils import canonicalize_name

from tests.servers.process import missing
from tests.support.environments import PRINT_IS_COMPILED
from tests.support.paths import ROOT

pytestmark = [pytest.mark.release, pytest.mark.timeout(3600)]
TRUSTED = "/etc/trusted.pem"


def test_the_image_has_the_locked_versions_and_runs_without_root(dist: Path, tmp_path: Path):
    if os.geteuid() or not all(map(shutil.which, ("buildah", "debootstrap", "micromamba"))):
        missing("an image builder", "it needs root, buildah, debootstrap and micromamba")

    def buildah(*arguments: str | Path) -> str:
        storage = [f"--root={tmp_path}/images", f"--runroot={tmp_path}/run", "--storage-driver=vfs"]
        environment = os.environ | {"BUILDAH_ISOLATION": "chroot"}
        done = subprocess.run(
            ["buildah", *storage, *arguments], env=environment, capture_output=True, text=True
        )
        assert done.returncode == 0, done.stdout[-2000:] + done.stderr[-4000:]
        return done.stdout.strip()

    base = buildah("from", "scratch")
    debootstrap = ["debootstrap", "--variant=minbase", "bookworm", buildah("mount", base)]
    subprocess.run(debootstrap, check=True)
    buildah("copy", base, os.path.realpath(shutil.which("micromamba")), "/usr/bin/micromamba")
    # Downloads trust the same authorities as on this machine.
    buildah("copy", base, os.path.realpath(ssl.get_default_verify_paths().cafile), TRUSTED)
    names = ("SSL_CERT_FILE", "PIP_CERT", "MAMBA_SSL_VERIFY")
    buildah("config", *(f"--env={name}={TRUSTED}" for name in names), base)
    python = "micromamba create -qy -p /opt/python -c conda-forge python=3.14"
    buildah("run", base, "--", "sh", "-c", f"{python} && ln -s /opt/python/bin/python3 /usr/bin/")
    buildah("commit", "--rm", base, "localhost/base")

    options = ["BASE=localhost/base", "MICROMAMBA=localhost/base"]
    options += ["MODEL_SERVER=llama.cpp", "EXTRAS=llm,postgres,redis,tune"]
    flags = [f"--build-arg={option}" for option in options]
    # Without this machine's wheel, since one from a Mac would be of no use.
    context = shutil.copytree(dist, tmp_path / "context", ignore=shutil.ignore_patterns("*.whl"))
    flags.append(f"-f{ROOT}/configs/machine/Dockerfile")
    buildah("bud", "--pull-never", *flags, "-ttondo", context)
    container = buildah("from", "--pull-never", "localhost/tondo")

    def run(script: str) -> str:
        return buildah("run", container, "--", "bash", "-ec", script)

    assert run("id -u") == "1000"
    assert "version" in run("llama-server --version 2>&1")
    assert "/usr/local/nvidia/lib64" in run("echo $LD_LIBRARY_PATH")
    assert run('eval "$(tondo env)"; echo $RAY_AUTH_MODE') == "token"
    assert run('eval "$(tondo env)"; echo $RAY_USE_TLS') == "1"
    run("python -c 'import psycopg, xgboost'; type awk install ray sleep")
    assert run(f"python -c '{PRINT_IS_COMPILED}'") == "True"
    assert run("type -P cc gcc || true") == ""

    lock = (ROOT / "requirements-dev.lock").read_text()
    locked = set(re.findall(r"(?m)^([\w.-]+)==(\S+)", lock))
    packages = json.loads(run("pip list --disable-pip-version-check --format=json"))
    installed = {(canonicalize_name(each["name"]), each["version"]) for each in packages}
    unlocked = {name for name, _ in installed - locked}
    assert unlocked <= {"tondo", "pip", "setuptools", "uv"}

    # The wheel has the chart, the Dockerfile and the lock.
    stores = "TONDO_ONLINE_STORE=redis TONDO_ONLINE_REDIS_URL=redis://redis"
    stores += " TONDO_STREAM_LOG=redis TONDO_STREAM_REDIS_URL=redis://redis"
    run(f"{stores} tondo kubernetes /tmp/out; cmp /tmp/out/constraints.txt /opt/constraints.txt")
