"""Tondo contacts no other machine unless it is asked to. The demo's test covers ``tondo up``."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from tests.support.network_guard import NEIGHBOR, NEIGHBOR_V6, NetworkGuard, has_ipv6
from tests.support.offline import offline_home, with_library_defaults
from tests.support.paths import ROOT

pytestmark = pytest.mark.thorough

ONNX_SESSION = """
import onnxruntime, onnxruntime.datasets
onnxruntime.InferenceSession(onnxruntime.datasets.get_example("sigmoid.onnx"))
"""
AS_USER_CODE = f"""
import subprocess, sys
from tondo.features.system.child_process import child_environment
subprocess.run([sys.executable, "-c", {ONNX_SESSION!r}], env=child_environment(None), check=True)
"""
PRIVATE_RAY = """
import ray
from tondo.features.system.ray_internals.start import start_private_ray
with start_private_ray(num_cpus=1):
    assert ray.get(ray.remote(lambda: 7).remote()) == 7
"""
# The log line comes after the metadata queries, and right before the report.
RAY_START = """
export RAY_AUTH_MODE=token RAY_AUTH_TOKEN=only-for-this-test
folder=$(mktemp -d /tmp/tondo-ray-XXXX)
$0 -m ray.scripts.scripts start --head --block --include-dashboard=false --temp-dir=$folder >log &
trap 'kill $!; wait; rm -r $folder' EXIT
until grep -qs "reporting is disabled" $folder/session_latest/logs/dashboard.log &&
    grep -q "will now block" log; do kill -0 $! || exit; sleep 0.2; done
"""


@pytest.fixture
def user_home(tmp_path):
    return tmp_path / "user"


@pytest.fixture
def attempts_of(tmp_path, user_home):
    """Runs a command as a new user would, and returns where it tried to connect."""
    guard = NetworkGuard(tmp_path)
    defaults = with_library_defaults({**os.environ, "PYTHONPATH": str(ROOT)}, user_home)

    def run(*command, **variables):
        subprocess.run(guard.wrap(*command), env=defaults | variables, cwd=tmp_path, check=True)
        return guard.attempts()

    return run


def test_the_guard_records_native_children_without_an_environment(attempts_of):
    neighbors = [NEIGHBOR, NEIGHBOR_V6] if has_ipv6() else [NEIGHBOR]
    connections = [f"timeout 1 bash -c ': >/dev/tcp/{address}/80'" for address in neighbors]
    script = " & ".join([*connections, "getent ahostsv4 tondo.invalid", ": >/dev/tcp/127.0.0.1/80"])
    attempts = attempts_of("env", "-i", "bash", "-c", f"{script} & wait")
    assert attempts == [*(f"{address}:80" for address in neighbors), "tondo.invalid"]


@pytest.mark.parametrize(
    "program",
    [
        f"import tondo.training.package.runtimes.onnx{ONNX_SESSION}",
        f"import tondo.genai_gateway.embedder{ONNX_SESSION}",
        AS_USER_CODE,
    ],
    ids=["model", "embeddings", "user code"],
)
def test_onnx_runtime_reports_nothing(attempts_of, user_home, program):
    """It would store a device id and its events at once, and upload them later."""
    assert attempts_of(sys.executable, "-c", program) == []
    assert list(user_home.iterdir()) == []


@pytest.mark.parametrize(
    "module", ["training.trainers.pretrained", "genai_gateway.hosting.sources"]
)
def test_downloads_do_not_describe_the_machine(attempts_of, module):
    check = "from huggingface_hub import constants; assert constants.HF_HUB_DISABLE_TELEMETRY"
    assert attempts_of(sys.executable, "-c", f"import tondo.{module}; {check}") == []


@pytest.mark.cluster
@pytest.mark.newest_ray
def test_a_private_ray_stays_on_this_machine_and_hides_its_token(attempts_of, user_home):
    """A platform that is started later uses the same token."""
    assert attempts_of(sys.executable, "-c", PRIVATE_RAY) == []
    assert (user_home / ".ray/auth_token").stat().st_mode & 0o777 == 0o600


@pytest.mark.cluster
@pytest.mark.newest_ray
def test_ray_start_stays_on_this_machine_in_a_prepared_home(attempts_of, user_home):
    """As in the Kubernetes image, on the tests' machines, and for earlier releases."""
    assert attempts_of("bash", "-c", RAY_START, sys.executable, **offline_home(user_home)) == []
