"""Versions on a running platform: made by jobs, moved by alias, refused when damaged."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import pytest

from tests.scenarios.support import apply, wait_for
from tests.support.app.installation import Installation, wait_until
from tests.support.app.shop import DEPLOYMENT, FAMILY, FEATURES, Body
from tests.support.app.traffic import Traffic

pytestmark = pytest.mark.timeout(600)


@pytest.mark.thorough
def test_alias_flips_fail_no_request(
    platform: Installation, served: int, second: int, movable: None, bodies: Sequence[Body]
) -> None:
    """The alias moves there and back under load: nothing fails, only deployed versions answer."""
    with Traffic(platform, bodies, connections=6, pause_s=0.01) as traffic:
        for version in (second, served):
            platform.tondo("models", "promote", f"{FAMILY}:{version}", "--reason", "scenario")
            traffic.answered_by(version)
    assert traffic.failures == {}
    assert traffic.versions == {served, second}
    moves = platform.api.aliases(FAMILY)
    assert [move["to"] for move in moves][-2:] == [second, served]


@pytest.mark.thorough
def test_jobs_compare_versions_that_no_training_has_compared(
    platform: Installation, served: int
) -> None:
    """One is started by the control loop for a deployment, and one by the API for an alias."""
    train = ("train", FAMILY, "--local", "--set=max_depth=2", "--set=baselines=none")
    second, third = (platform.data(*train, f"--set=rounds={n}")["version"] for n in (14, 15))

    def serves(version: int) -> bool:
        status = platform.api.rollout("side")
        return (status["phase"], status["current"]) == ("Steady", version)

    platform.api.promote(f"{FAMILY}:{third}", "side")
    try:
        for reference, version in ((second, second), ("side", third)):
            spec = {"family": FAMILY, "model": "side", "version": reference}
            apply(platform, "Deployment", "side", spec)
            wait_until(partial(serves, version), 180, f"version {version} is served")
        assert "on the same rows" in platform.api.promote(f"{FAMILY}:{second}", "side")["why"]
        wait_until(partial(serves, second), 60, "the alias is followed")
        tensor = {"name": "features", "datatype": "FP32", "shape": [1, FEATURES]}
        with platform.client() as client:
            body = {"inputs": [{**tensor, "data": [0] * FEATURES}]}
            assert client.post("/v2/models/side/infer", json=body).status_code == 200
        family = f"ModelFamily/{FAMILY}"
        wait_until(lambda: "positional" in platform.tondo("why", family), 60, "the client is noted")
    finally:
        platform.tondo("delete", "Deployment/side", "--yes")


@contextmanager
def flipped(folder: Path) -> Iterator[None]:
    """One bit of the largest file of a package is another; as it was afterwards."""
    file = max((f for f in folder.rglob("*") if f.is_file()), key=lambda f: f.stat().st_size)
    whole, mode = file.read_bytes(), file.stat().st_mode
    damaged = bytearray(whole)
    damaged[len(whole) // 2] ^= 1
    file.chmod(0o644)
    try:
        file.write_bytes(damaged)
        yield
    finally:
        file.write_bytes(whole)
        file.chmod(mode)


def package_of(platform: Installation, version: int) -> Path:
    """Where the package of a version lies."""
    digest = platform.api.model(f"{FAMILY}:{version}")["digest"]
    (found,) = (path for path in (platform.home / "artifacts").rglob(digest) if path.is_dir())
    return found


@pytest.mark.thorough
def test_a_damaged_package_is_refused(
    platform: Installation, served: int, third: int, movable: None, bodies: Sequence[Body]
) -> None:
    """A flipped bit in a package: the reason is told, and the version before it goes on."""
    package = package_of(platform, third)
    with flipped(package), Traffic(platform, bodies, connections=2) as traffic:
        platform.api.promote(f"{FAMILY}:{third}")
        wait_for(platform, DEPLOYMENT, "Degraded")
        told = platform.tondo("why", DEPLOYMENT)
        assert f"version {third}" in told
        assert f"at {package} is damaged" in told
        assert "Hint: Restore it from a backup, or train the model again" in told
        (row,) = (r for r in platform.api.status() if r["process"] == DEPLOYMENT)
        assert row["running"] == f"version {served}"
        assert "Degraded" in row["why"]
        traffic.goes_on(50)
    assert traffic.failures == {}
    assert traffic.versions == {served}
    refused = platform.tondo("wait", DEPLOYMENT, "--for", "Steady", "--timeout", "0", exits=1)
    assert "is damaged" in refused
