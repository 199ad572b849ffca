"""The manual's page works as printed, and its routes survive promotions, kills and restarts."""

from __future__ import annotations

import os
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import replace

import psutil
import pyarrow.parquet as pq
import pytest

from tests.servers import llama
from tests.support.app.installation import assert_eventually, installed, wait_until
from tests.support.app.manual import Reader, blocks, is_shown

pytestmark = [pytest.mark.thorough, pytest.mark.cluster, pytest.mark.timeout(1800)]
PATH = "/llm/v1/chat/completions"
VARIABLES = {"customer_id": "c0", "text": "Where is my parcel 7?"}
QUESTION = {"model": "smol", "max_tokens": 3, "messages": [{"role": "user", "content": "Hi"}]}


@pytest.fixture(scope="module")
def platform(tmp_path_factory):
    folder, programs = tmp_path_factory.mktemp("language"), llama.installed() / "env" / "bin"
    variables = {"TONDO_LLM_LLAMA_SERVER": str(programs / "llama-server")}
    variables |= {"XDG_CACHE_HOME": str(folder / "cache"), "TONDO_SERVING_REPLICAS": "1"}
    variables["HF_HOME"] = os.environ.get("HF_HOME", os.path.expanduser("~/.cache/huggingface"))
    with installed(folder, **variables) as platform:
        reader = Reader(platform, folder / "shell")
        for block in blocks("language-models"):
            printed = reader.follow(block)
            assert block.output is None or is_shown(printed, block.output), printed
        yield replace(platform, folder=folder)


@pytest.fixture
def client(platform):
    with platform.client() as client:
        client.timeout = 120
        yield client


def triage(client, **variables):
    """Returns the answer, and the version that gave it."""
    body = {"prompt": {"id": "triage", "variables": VARIABLES | variables}, "max_tokens": 12}
    response = client.post(PATH, json=body)
    assert response.is_success, response.text
    return response.json()["choices"][0]["message"]["content"], response.headers["x-tondo-model"]


def state(platform, address):
    status = platform.data("get", address)["status"]
    return f"{status['phase']}: {status['conditions'][0]['message']}"


def servers(platform):
    found = []
    for replica in platform.processes():
        with suppress(psutil.Error):
            found += [each for each in replica.children() if each.name() == "llama-server"]
    return [each for each in found if each.status() != "zombie"]


@contextmanager
def traffic(client):
    """Sends requests without a pause, and yields the versions that answer them. None may fail."""
    versions, stop = [], threading.Event()

    def run():
        while not stop.is_set():
            versions.append(triage(client)[1])

    with ThreadPoolExecutor(1) as pool:
        sender = pool.submit(run)
        try:
            yield versions
        finally:
            stop.set()
            sender.result()


def test_the_gateway_gives_the_answers_of_the_evaluation(platform, client):
    (file,) = platform.home.glob("runs/*/language-answers.parquet")
    rows, matches = pq.read_table(file).to_pylist(), []
    for row in rows:  # the features are those of the row's time, not today's
        feature = {"history__is_repeat": row["__expected"].endswith("urgent")}
        answer, _ = triage(client, customer_id=row["customer_id"], text=row["text"], **feature)
        matches.append(answer == row["__answer"])
    assert sum(matches) >= 0.95 * len(rows) > 19
    assert triage(client, customer_id="new") == ("shipping, normal", "cluster/triage:1")


def test_a_promotion_and_its_undo_fail_no_request(platform, client):
    platform.tondo("train", "support.triage", "--set", "rounds=2", "--set", "generated_rows=2")
    with traffic(client) as versions:
        platform.tondo("models", "promote", "support.triage:2", "--force", "--reason", "a test")
        wait_until(lambda: "cluster/triage:2" in versions, 120, "the promotion")
        assert triage(client)[0] != "shipping, urgent"
        assert "from version 2 to version 1" in platform.tondo(
            "rollout", "undo", "triage", "--reason", "worse"
        )
        wait_until(lambda: versions[-1] == "cluster/triage:1", 60, "the undo")
    assert triage(client)[0] == "shipping, urgent"
    assert_eventually(lambda: len(servers(platform)) == 1, 30, "the old server ends")


def test_a_killed_server_is_reported_and_returns(platform, client):
    with client.stream(
        "POST", PATH, json={**QUESTION, "stream": True, "max_tokens": 999, "ignore_eos": True}
    ) as stream:
        lines = stream.iter_lines()
        next(lines)
        servers(platform)[0].kill()
        rest = "".join(lines)
    assert "llama-server was killed" in rest
    assert "[DONE]" not in rest
    assert triage(client)[0] == "shipping, urgent"
    wait_until(lambda: "was killed" in platform.tondo("alerts", "list"), 90, "the alert")
    assert state(platform, "LanguageModel/smol").startswith("Degraded: llama-server was killed")


def test_a_model_that_does_not_fit_harms_no_prediction(platform, client):
    platform.tondo("init", "shop")
    shop = replace(platform, folder=platform.folder / "shop")
    project = shop.folder / "project.yaml"
    project.write_text(project.read_text().replace("tier: 3", "tier: 1"))
    shop.tondo("deploy")
    assert platform.data("get", "Project/shop")["spec"]["tier"] == 1
    body = {"entities": {"customer_id": "c7"}, "request": {"amount": 120.0, "items": 3}}
    options = "--name", "huge", "--concurrency", "256", "--context-tokens", "8192"
    with ThreadPoolExecutor(1) as pool:
        start = pool.submit(platform.run, "tondo", "llm", "serve", llama.MODEL, *options)
        servers(platform)[0].kill()
        while not start.done():
            answer = client.post("/v1/models/returns/predict", json=body)
            assert (answer.status_code, answer.json()["degradation"]["level"]) == (200, 0)
            threading.Event().wait(0.05)
    assert start.result().returncode == 1
    assert "huge needs 48.9 GB of memory" in start.result().stderr
    refusal = client.post(PATH, json={**QUESTION, "model": "huge"})
    assert (refusal.status_code, "of memory" in refusal.text) == (503, True)
    platform.tondo("delete", "LanguageModel/huge", "--yes")


def test_a_model_scales_to_zero_and_returns_after_a_restart(platform, client):
    (platform.folder / "smol.yaml").write_text(
        "apiVersion: tondo/v1\nkind: LanguageModel\nmetadata: {name: smol}\n"
        f"spec: {{model: {llama.MODEL}, min_replicas: 0, scale_down_after: 10s}}"
    )
    platform.tondo("apply", "smol.yaml", "--yes")
    wait_until(
        lambda: platform.data("get", "LanguageModel/smol")["status"]["observedGeneration"] == 2,
        60,
        "it",
    )
    wait_until(
        lambda: platform.data("get", "LanguageModel/smol")["status"]["phase"] != "Starting",
        120,
        "it",
    )
    wait_until(lambda: not servers(platform), 120, "the last replica stops")
    assert triage(client)[0] == "shipping, urgent"
    platform.tondo("down")
    platform.tondo("up")
    assert triage(client) == ("shipping, urgent", "cluster/triage:1")
