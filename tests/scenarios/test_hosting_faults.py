"""A tiny model, tuned by two workers, survives a bad neighbor, idle time and a restart."""

from __future__ import annotations

import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pyarrow.parquet as pq
import pytest

from tests.servers import llama
from tests.support.app.hosted_models import CHAT_PATH, servers, state
from tests.support.app.installation import installed, wait_until
from tests.support.app.language_desk import FAMILY, FILES, tickets
from tests.support.tiny_models import save_tiny_model

pytestmark = [pytest.mark.thorough, pytest.mark.cluster, pytest.mark.timeout(1800)]
ADAPTER = f"""apiVersion: tondo/v1
kind: Adapter
metadata: {{name: triage}}
spec: {{family: {FAMILY}, base: tiny}}
"""
TWO_WORKERS = "rounds=60, resources=Resources(workers=2),"


@pytest.fixture(scope="module")
def platform(tmp_path_factory):
    folder, programs = tmp_path_factory.mktemp("faults"), llama.installed() / "env" / "bin"
    for name, text in {**FILES, "adapter.yaml": ADAPTER}.items():
        (file := folder / "desk" / name).parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text.replace("rounds=60,", TWO_WORKERS).replace("Gates", "Resources"))
    pq.write_table(tickets(), folder / "tickets.parquet")
    base = save_tiny_model(folder / "base")
    variables = {"TONDO_LLM_LLAMA_SERVER": str(programs / "llama-server")}
    variables |= {"XDG_CACHE_HOME": str(folder / "cache"), "TONDO_SERVING_REPLICAS": "1"}
    with installed(folder, **variables) as platform:
        platform.tondo("up")
        platform.tondo("llm", "serve", str(base), "--name", "tiny", "--quantization", "none")
        platform.tondo("apply", "desk", "--yes")
        platform.tondo("features", "ingest", "tickets", "tickets.parquet")
        platform.tondo("features", "materialize", "history")
        assert "promoted to champion" in platform.tondo(
            "train", FAMILY, "--promote", "--set", f"base={base}"
        )
        platform.tondo("wait", "Adapter/triage", "--for", "Ready")
        yield platform


def triage(platform):
    variables = {"customer_id": "new", "text": "Where is my parcel?", "amount": 1}
    with platform.client() as client:
        body = {"prompt": {"id": "triage", "variables": variables}}
        response = client.post(CHAT_PATH, json=body, timeout=180)
    assert response.is_success, response.text
    return response.json()["choices"][0]["message"]["content"]


def test_a_model_that_does_not_fit_and_a_killed_server_harm_no_prediction(platform):
    platform.tondo("init", "shop")
    shop = replace(platform, folder=platform.folder / "shop")
    project = shop.folder / "project.yaml"
    project.write_text(project.read_text() + "spec: {tier: 1}\n")
    shop.tondo("deploy")
    assert platform.data("get", "Project", "shop")["spec"]["tier"] == 1
    body = {"entities": {"customer_id": "c7"}, "request": {"amount": 120.0, "items": 3}}
    options = "--name", "huge", "--concurrency", "256", "--context-tokens", "8192"
    with platform.client() as client, ThreadPoolExecutor(1) as pool:
        start = pool.submit(platform.run, "tondo", "llm", "serve", llama.MODEL, *options)
        servers(platform)[0].kill()
        while not start.done():
            answer = client.post("/v1/models/returns/predict", json=body)
            assert (answer.status_code, answer.json()["degradation"]["level"]) == (200, 0)
            time.sleep(0.05)
        question = {"model": "huge", "messages": [{"role": "user", "content": "Hi"}]}
        refusal = client.post(CHAT_PATH, json=question)
    assert start.result().returncode == 1
    assert "huge needs 48.9 GB of memory" in start.result().stderr
    assert (refusal.status_code, "of memory" in refusal.text) == (503, True)
    assert triage(platform) == "shipping, normal"
    assert state(platform, "LanguageModel/tiny").startswith("Degraded: llama-server was killed")
    platform.tondo("delete", "LanguageModel/huge", "--yes")


def test_a_model_scales_to_zero_and_returns_after_a_restart(platform):
    spec = f"model: {platform.folder / 'base'}, quantization: none"
    (platform.folder / "tiny.yaml").write_text(
        "apiVersion: tondo/v1\nkind: LanguageModel\nmetadata: {name: tiny}\n"
        f"spec: {{{spec}, min_replicas: 0, scale_down_after: 10s}}"
    )
    platform.tondo("apply", "tiny.yaml", "--yes")

    def is_idle():
        status = platform.data("get", "LanguageModel", "tiny")["status"]
        return status["phase"] != "Starting" and status["replicas"] == 0 and not servers(platform)

    wait_until(is_idle, 240, "the last replica stops")
    assert triage(platform) == "shipping, normal"
    platform.tondo("down")
    platform.tondo("up")
    assert triage(platform) == "shipping, normal"
