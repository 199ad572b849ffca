"""The hosting and fine-tuning guides work, and their routes survive a promotion and a kill."""

from __future__ import annotations

import os
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import replace

import pyarrow.parquet as pq
import pytest

from tests.servers import llama
from tests.support.app.hosted_models import ANTHROPIC_STREAM, CHAT_PATH, servers, state
from tests.support.app.installation import assert_eventually, installed, wait_until
from tests.support.app.manual import Reader, blocks, is_shown

pytestmark = [pytest.mark.thorough, pytest.mark.cluster, pytest.mark.timeout(1800)]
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
        for block in (*blocks("guides/hosting"), ANTHROPIC_STREAM, *blocks("guides/fine-tuning")):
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
    response = client.post(CHAT_PATH, json=body)
    assert response.is_success, response.text
    return response.json()["choices"][0]["message"]["content"], response.headers["x-tondo-model"]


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
    body = {"prompt": {"id": "triage", "variables": VARIABLES | {"history__is_repeat": True}}}
    assert client.post(CHAT_PATH, json=body).status_code == 400
    (project,) = platform.folder.rglob("support/project.yaml")
    project.write_text(
        project.read_text().replace("base: smol", "base: smol, caller_features: true")
    )
    platform.tondo("apply", str(project.parent), "--yes")
    wait_until(lambda: client.post(CHAT_PATH, json=body).is_success, 60, "the changed adapter")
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
        "POST", CHAT_PATH, json={**QUESTION, "stream": True, "max_tokens": 999, "ignore_eos": True}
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
