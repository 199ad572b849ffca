"""The flights model answers from its file with only the listed libraries, and the same bits."""

from __future__ import annotations

import os
import subprocess
from datetime import datetime, timedelta
from itertools import islice

import httpx
import orjson
import pytest

from tests.servers.process import ServerProcess
from tests.support.app.installation import installed
from tests.support.flights import fewer_flights
from tests.support.make import make
from tests.support.paths import ROOT
from tests.support.ports import free_port
from tondo.examples.flights.replay import turns

pytestmark = [pytest.mark.thorough, pytest.mark.cluster, pytest.mark.timeout(1200)]
FAMILY = "flights.arrival_delay"
AT = datetime.fromisoformat("2013-11-02T04:00:00Z")
PREDICT = """
import importlib.util, json, sys, tondo
assert not any(map(importlib.util.find_spec, ["ray", "xgboost", "pandas", "pydantic"]))
with tondo.load("flights.tondo") as model:
    print(json.dumps([model.predict_raw(body, explain=True) for body in json.load(sys.stdin)]))
"""


def environment(folder, wheel, libraries):
    """Returns the Python of a new environment with Tondo and one of the lists of libraries."""
    locked = [line.split()[0] for line in (ROOT / "requirements.lock").open() if "==" in line]
    names = [line.partition("==")[0] for line in locked]
    constraints = folder.with_suffix(".txt")
    constraints.write_text(
        "\n".join(p for p, n in zip(locked, names, strict=True) if names.count(n) == 1)
    )
    wanted = f"--constraint {constraints} -r {ROOT}/configs/edge/{libraries}.txt"
    make("env", f"ENV={folder}", f"INSTALL={wanted}")
    python = str(folder / "bin" / "python")
    subprocess.run([python, "-m", "pip", "install", "-q", "--no-deps", wheel], check=True)
    return python


def bits(response):
    features = {n: (f["value"], f["state"]) for n, f in response["provenance"][0].items()}
    return [score.hex() for score in response["predictions"]], response["degradation"], features


def check_demo(report):
    """Every step until the first prediction holds, and features make the model better."""
    assert all(step["held"] for step in report["steps"]), report
    (trained,) = (s["data"] for s in report["steps"] if s["name"] == "model trained and registered")
    auc = trained["auc"]
    assert auc["arrival_delay"] > auc["arrival_delay_request_only"] > 0.5
    assert auc["arrival_delay_with_dep_delay"] > auc["arrival_delay_request_with_dep_delay"]
    assert trained["promoted"]


def test_the_flights_model_answers_as_on_the_platform(wheel, tmp_path, flights_sources):
    day = (turn.request for turn in turns(flights_sources, AT - timedelta(days=1), AT))
    bodies = [{**r.body(), "at": AT.isoformat()} for r in islice(filter(None, day), 200)]
    packages = os.pathsep.join([str(fewer_flights(tmp_path / "packages")), str(ROOT)])
    path = f"/v1/models/{FAMILY}/predict?explain=1"
    with installed(tmp_path, PYTHONPATH=packages, TONDO_SERVING_REPLICAS="1") as platform:
        platform.tondo("up")  # otherwise the demo stops the platform when it ends
        check_demo(platform.data("demo", "--days", "1", "--quick"))
        assert (platform.home / "reports" / "demo.md").is_file()
        with platform.client() as client:
            expected = [bits(client.post(path, json=body).json()) for body in bodies]
        reference = f"{FAMILY}@champion"
        platform.tondo("models", "export", reference, "--features", "all", "--out", "flights.tondo")
    assert len({scores[0] for scores, _, _ in expected}) > 100

    variables = {"PATH": os.defpath, "HOME": str(tmp_path)}
    printed = subprocess.check_output(
        [environment(tmp_path / "load", wheel, "load"), "-c", PREDICT],
        input=orjson.dumps(bodies),
        cwd=tmp_path,
        env=variables,
    )
    assert [*map(bits, orjson.loads(printed))] == expected

    python, port = environment(tmp_path / "serve", wheel, "serve"), free_port()
    command = ["env", "-i", python, "-m", "tondo"]
    key = subprocess.check_output([*command, "keys", "create", "app"], cwd=tmp_path, text=True)
    server = ServerProcess(
        [*command, "serve", "flights.tondo", "--port", str(port)], tmp_path / "log", tmp_path
    )
    server.start(lambda: "ready at" in server.log.read_text(), 60)
    try:
        with httpx.Client(base_url=f"http://127.0.0.1:{port}", trust_env=False) as client:
            assert [client.get(each).status_code for each in ("/metrics", "/v1/models")] == [
                401
            ] * 2
            client.headers["Authorization"] = f"Bearer {key.strip()}"
            assert [bits(client.post(path, json=body).json()) for body in bodies] == expected
    finally:
        server.kill()
    imports = "import tondo.app.serving.edge.service.following.assembly"
    subprocess.run([python, "-c", imports], cwd=tmp_path, env=variables, check=True)
