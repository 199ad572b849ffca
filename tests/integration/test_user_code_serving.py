"""A replica with real function processes: results, isolation, logs, rollouts and memory."""

import asyncio
import json
import os
import random
import subprocess
import sys
import time
from contextlib import closing, suppress
from functools import cache
from itertools import islice
from pathlib import Path
from unittest.mock import Mock

import httpx
import psutil
import pyarrow as pa
import pytest

import tondo.features as f
from tests.support.app.installation import wait_until
from tests.support.serving.tables import ARROW, stream
from tests.unit.conftest import json_lines
from tondo.app.cluster.lifecycle.service.replica import create_replica
from tondo.app.data.features.service.online import read_online_features
from tondo.app.installation.compose import open_platform
from tondo.app.monitoring.diagnostics.commands.logs import _format_message
from tondo.app.monitoring.diagnostics.service.log_owners import subject_of_line
from tondo.examples.bench.synthetic_replicas import write_model
from tondo.features.definitions.library import Library, resolve
from tondo.features.definitions.serial import to_data
from tondo.features.definitions.user_code import code_digests
from tondo.features.online.reads.function_calls import CallFailure
from tondo.features.user_code.locations import bundle_folder
from tondo.serving.arms.split import SHADOW, Split, serving_name
from tondo.serving.functions import pool
from tondo.serving.functions.failure_log import BURST_LINES, FailureLog
from tondo.serving.functions.queue import MAX_WAITERS
from tondo.serving.inputs.policy import ServingPolicy
from tondo.serving.models.desired import DesiredModel, DesiredState, save_state

pytestmark = pytest.mark.thorough
LEAKED = []


def misbehave(text):
    command, _, argument = text.partition(" ")
    if command == "raise":
        raise ValueError(f"bad {argument}")
    if command == "import":
        raise ModuleNotFoundError(argument)
    if command == "crash":
        os._exit(3)
    if command == "hang":
        time.sleep(600)
    if command == "slow":
        time.sleep(0.3)
    if command == "leak":
        LEAKED.append(b"x" * 5_000_000)
    return os.getpid() if command == "pid" else len(text)


@f.function(time_limit=f.seconds(300), memory=200_000_000)
def length(text: str) -> int:
    return misbehave(text)


@f.function(batch=True, time_limit=f.seconds(300))
def lengths(texts: list[str]) -> list[int]:
    return [misbehave(text) for text in texts]


@f.function(time_limit=f.milliseconds(200))
def hasty_length(text: str) -> int:
    return misbehave(text)


@f.function(batch=True)
def batch_size(texts: list[str]) -> list[int]:
    time.sleep(0.01)
    return [len(texts)] * len(texts)


@f.function
def double(number: int) -> int:
    return 2 * number


def load_weights():
    return Path(os.environ["TMPDIR"], "weights").read_text()


@f.function(load=load_weights)
def weighted(weights, text: str) -> int:
    return len(weights + text)


TEXT = f.col("text")
CALLS = {
    "row": length(TEXT),
    "batch": lengths(TEXT),
    "hasty": hasty_length(TEXT),
    "size": batch_size(TEXT),
    "weighted": weighted(TEXT),
    "plain": TEXT.length(),
}


def plan(kind):
    other = TEXT.length() * 4 if kind == "plain" else double(double(TEXT.length()))
    view = f.RequestView("v", request={"text": str}, features={"n": CALLS[kind], "other": other})
    service = f.FeatureService("svc", [view], defaults={"v:n": -1})
    return resolve(Library.from_definitions([view, service]), "svc")


@pytest.fixture(scope="module")
def model(tmp_path_factory):
    package = cache(lambda kind: write_model(tmp_path_factory.mktemp(kind) / "model", plan(kind)))

    def desired_model(name, kind, version=1, **options):
        return DesiredModel(name, version, str(package(kind).path), package(kind).digest, **options)

    return desired_model


@pytest.fixture(autouse=True)
def home(tmp_path, monkeypatch):
    monkeypatch.setenv("TONDO_HOME", str(tmp_path / "home"))
    monkeypatch.setenv("TONDO_HTTP_AUTH", "off")
    monkeypatch.setenv("TMPDIR", str(tmp_path))


class Server:
    def __init__(self):
        self.exporter = Mock()
        self.replica = create_replica(open_platform(), self.exporter)
        self._earlier_processes = set(psutil.Process().children())

    def serve(self, *models, service="", **options):
        services = (to_data(plan(service)),) if service else ()
        generation = self.replica.slots.desired.generation + 1
        statuses = self.replica.set_models(DesiredState(models, services, generation, **options))
        if service:
            asyncio.run(self.read("warm"))
        return statuses

    async def post(self, path, timeout_s=60, headers=(), **body):
        transport = httpx.ASGITransport(self.replica.app)
        headers = {"x-request-timeout-seconds": str(timeout_s), **dict(headers)}
        async with httpx.AsyncClient(transport=transport, base_url="http://localhost") as client:
            response = await client.post(path, headers=headers, **body)
        assert response.status_code == 200, response.text
        return response

    async def read(self, *texts, **options):
        """Returns the function's values, and checks that the other function was unaffected."""
        response = await self.post("/v1/features/svc", json=body(*texts), **options)
        rows = response.json()["rows"]
        assert [row["values"]["v__other"] for row in rows] == [4 * len(text) for text in texts]
        assert all((r["states"]["v__n"] == "error") == (r["values"]["v__n"] == -1) for r in rows)
        return [row["values"]["v__n"] for row in rows]

    def predict(self, name, *texts, **options):
        options = {"json": body(*texts), **options} if texts else options
        return asyncio.run(self.post(f"/v1/models/{name}/predict", **options))

    def processes(self):
        return set(psutil.Process().children()) - self._earlier_processes

    def counts(self, name):
        self.replica.metrics.flush()
        calls = (call.args for call in self.exporter.count.call_args_list)
        return {labels["reason"]: amount for metric, amount, labels in calls if metric == name}

    def close(self):
        self.replica.close()
        wait_until(lambda: not self.processes(), 30, "the processes to stop")


def body(*texts):
    return {"rows": [{"entities": {}, "request": {"text": text}} for text in texts]}


@pytest.fixture
def server():
    with closing(Server()) as server:
        yield server


def run_together(*requests):
    async def gather():
        return await asyncio.gather(*requests)

    return asyncio.run(gather())


@pytest.mark.parametrize("count", [1, 40, 2_000])
def test_every_route_predicts_as_with_the_equivalent_expression(server, model, count):
    chain = ServingPolicy("chain", chain={"parts": [{"name": "a", "model": "m"}], "weights": {}})
    server.serve(model("m", "row"), model("plain", "plain"), policies=(chain,))
    texts = [f"{n}é" * (n % 13) for n in range(count)]
    expected = server.predict("plain", *texts).json()["predictions"]
    for name in ("m", "chain"):
        assert server.predict(name, *texts).json()["predictions"] == expected
    by_handle = asyncio.run(server.replica.predict("m", body(*texts), timeout_s=60))
    assert by_handle["predictions"] == expected
    table = stream(pa.table({"text": texts}))
    reply = server.predict("m", content=table, headers={"content-type": ARROW})
    assert pa.ipc.open_stream(reply.content).read_all()["prediction"].to_pylist() == expected
    lines = "\n".join(map(json.dumps, body(*texts)["rows"]))
    reply = server.predict("m", content=lines, headers={"content-type": "application/x-ndjson"})
    assert [json.loads(line)["prediction"] for line in reply.iter_lines()] == expected


def test_a_read_outside_a_replica_returns_values_and_errors():
    def read(kind, text):
        return read_online_features(open_platform(), plan(kind), [{"text": text}], None, False)[0]

    assert read("row", "abc")["values"] == {"v__n": 3, "v__other": 12}
    for kind in ("row", "weighted"):
        assert read(kind, "raise")["states"] == {"v__n": "error", "v__other": "value"}


def test_concurrent_requests_share_round_trips(server):
    server.serve(service="size")
    assert max(run_together(*(server.read(str(n)) for n in range(100)))) > [1]


@pytest.mark.parametrize("kind", ["row", "batch"])
def test_random_faults_fail_only_their_own_rows(server, kind):
    server.serve(service=kind)
    rng = random.Random(5)
    commands, weights = ("ok", "slow", "raise", "crash"), (90, 2, 6, 2)
    requests = [
        [f"{c} {'x' * rng.randrange(99)}" for c in rng.choices(commands, weights, k=size)]
        for size in rng.choices((1, 2, 20), k=30)
    ]
    assert run_together(*(server.read(*texts) for texts in requests)) == [
        [-1 if text.startswith(("raise", "crash")) else len(text) for text in texts]
        for texts in requests
    ]
    assert server.counts("tondo_function_failures_total").keys() == {"exception", "crash"}


@pytest.mark.parametrize("kind", ["row", "batch"])
def test_a_hanging_row_gets_its_default_in_time_and_spares_the_other_rows(server, kind):
    server.serve(service=kind)
    started_at = time.monotonic()
    replies = run_together(server.read("a", "hang", "bc", timeout_s=6), server.read("def"))
    assert replies == [[1, -1, 2], [3]]
    assert time.monotonic() - started_at < 6


def test_more_hangs_than_processes_do_not_block_other_requests(server):
    server.serve(service="row")

    async def scenario():
        hangs = [asyncio.create_task(server.read(f"hang {n}", timeout_s=200)) for n in range(5)]
        while sum(hang.done() for hang in hangs) < 3:
            assert await server.read("abc") == [3]
            assert len(server.processes()) <= pool.MAX_PROCESSES + 2
        server.replica.stop_functions()
        assert await asyncio.gather(*hangs) == [[-1]] * 5

    asyncio.run(scenario())


def test_the_time_limit_ends_a_call_and_extra_processes_stop_later(server, monkeypatch):
    monkeypatch.setattr(pool, "_CAUTION_S", 0.5)
    server.serve(service="hasty")
    for _ in range(2):
        assert run_together(server.read("a", "hang")) == [[1, -1]]
    assert server.counts("tondo_function_restarts_total") == {"timeout": 2}
    wait_until(lambda: len(server.processes()) == 2, 30, "one process for each function")
    assert run_together(server.read("a"), server.read("hang")) == [[1], [-1]]


def test_a_caller_who_keeps_crashing_the_function_is_isolated(server):
    server.serve(service="row")
    bad_caller = {"headers": {"authorization": "Bearer bad"}}
    for n in range(2):
        assert asyncio.run(server.read(f"crash {n}", **bad_caller)) == [-1]
    (pid,) = asyncio.run(server.read("pid"))
    for n in range(2, 5):
        assert asyncio.run(server.read("a", f"crash {n}", **bad_caller)) == [1, -1]
    assert psutil.pid_exists(pid)


def test_requests_beyond_the_queue_limit_get_their_default_at_once(server):
    server.serve(service="row")

    async def scenario():
        bodies = (body(f"hang {n:03}") for n in range(MAX_WAITERS + 50))
        requests = [
            asyncio.create_task(server.post("/v1/features/svc", 200, json=b)) for b in bodies
        ]
        for request in islice(asyncio.as_completed(requests, timeout=30), 40):
            (row,) = (await request).json()["rows"]
            assert (row["values"]["v__n"], row["states"]["v__n"]) == (-1, "error")
            assert row["values"]["v__other"] == 4 * len("hang 000")
        assert server.counts("tondo_function_failures_total")["overload"] >= 30
        server.replica.stop_functions()  # also the other one, for which some may still be waiting
        await asyncio.gather(*requests)

    asyncio.run(scenario())


def test_a_leak_or_a_killed_process_fails_no_request(server, model):
    server.serve(model("m", "row"), service="row")
    for _ in range(60):
        assert asyncio.run(server.read("leak")) == [4]
    assert "memory use keeps growing" in server.replica.slots.status()[0].reason
    for _ in range(2):
        with suppress(psutil.NoSuchProcess):
            psutil.Process(asyncio.run(server.read("pid"))[0]).kill()
        assert asyncio.run(server.read("abc")) == [3]


def test_the_traceback_is_only_in_the_log_of_the_model(server, model):
    server.serve(model("m", "row"), model("other", "row", 2))
    with json_lines("tondo.serving") as lines:
        response = server.predict("m", "raise secret", "raise", headers={"x-request-id": "r1"})
    assert response.json()["degradation"] == {"level": 2, "features": {"v__n": "default"}}
    (line,) = lines()
    assert (line["request_id"], line["calls"]) == ("r1", 2)
    assert subject_of_line(line) == "ModelFamily/bench"
    assert "in misbehave" in line["error"]
    assert "ValueError: bad secret" in line["error"]
    status, other_status = server.replica.slots.status()
    assert "function 'length' failed in 1 request in 10 minutes: raised ValueError" in status.reason
    assert status.ready
    assert not other_status.reason
    assert "secret" not in response.text + status.reason


def test_a_failure_in_a_shadow_is_logged_with_the_request_id(server, model):
    shadow = model(serving_name("m", SHADOW), "row", 2, arm=SHADOW)
    server.serve(model("m", "plain"), shadow, splits=(Split("m", "salt", shadowed=True),))
    with json_lines("tondo.serving") as lines:
        response = server.predict("m", "raise", headers={"x-request-id": "r2"})
        assert wait_until(lines, 30, "the shadow's log line")[0]["request_id"] == "r2"
    assert response.json()["degradation"]["level"] == 0


def test_a_flood_hides_no_other_error_and_an_erasure_hides_values():
    log, frame = FailureLog("ModelFamily/m"), '  File "a.py", line 1, in g'
    with json_lines("tondo.serving") as lines:
        for kind in ["KeyError"] * 10 * BURST_LINES + ["OSError"]:
            message = f"function g raised {kind}: ada"
            failure = CallFailure("exception", message, f"{frame}\n{kind}: ada")
            log.record("g", [failure], hides_values=True)
    assert BURST_LINES < len(lines()) < 2 * BURST_LINES
    assert lines()[-1]["error"] == f"{frame}\nraised OSError"


def test_processes_start_with_the_first_model_and_stop_with_the_last(server, model):
    first, second = model("a", "row", bytes=1), model("b", "row", 2, bytes=1)
    assert all(status.ready for status in server.serve(first, second))
    processes, counts = server.processes(), server.replica.slots.cache.counts
    assert len(processes) == 2
    assert counts().bytes == pytest.approx(sum(p.memory_info().rss for p in processes), rel=0.2)
    server.serve(second)
    assert server.predict("b", "abc").json()["degradation"]["level"] == 0
    assert processes <= server.processes()
    server.serve()
    assert counts().bytes == 0
    wait_until(lambda: not server.processes(), 30, "the processes to stop")


def test_a_function_that_cannot_load_fails_the_rollout(server, model):
    server.serve(model("m", "plain"))
    (status,) = server.serve(model("m", "weighted", 2))
    assert (status.ready, status.serving, status.transient) == (False, 1, False)
    assert "function weighted failed to load" in status.reason
    assert "FileNotFoundError" in status.reason


def test_a_restarted_replica_serves_defaults_until_the_function_loads(server, model, tmp_path):
    (status,) = server.serve(model("m", "weighted"))
    assert not status.ready
    assert "failed to load" in status.reason
    assert server.predict("m", "a").json()["degradation"]["features"] == {"v__n": "default"}
    (tmp_path / "weights").write_text("w")
    wait_until(lambda: server.replica.slots.status()[0].ready, 60, "the function to load")
    assert server.predict("m", "a").json()["degradation"]["level"] == 0


def test_a_function_that_does_not_fit_into_memory_is_refused(model, monkeypatch):
    monkeypatch.setenv("TONDO_SERVING_MODEL_BYTES", "2000000")
    with closing(Server()) as server:
        (status,) = server.serve(model("m", "row", bytes=1))
    assert not status.ready
    assert "not enough memory for function" in status.reason
    assert "model_bytes" in status.reason


AUDITED_REPLICA = """
import sys
from unittest.mock import Mock

files = set()
sys.addaudithook(lambda event, args: event == "exec" and files.add(args[0].co_filename))
from tondo.app.cluster.lifecycle.service.replica import create_replica
from tondo.app.installation.compose import open_platform

replica = create_replica(open_platform(), Mock())
replica.catch_up()
body = {"entities": {}, "request": {"text": "abc"}}
assert replica.predictor.predict("m", body, "r")["degradation"]["level"] == 0
print(*files)
"""


@pytest.mark.parametrize("kind", ["row", "plain"])
def test_a_replica_runs_no_project_code_and_imports_only_what_it_needs(model, kind):
    save_state(open_platform().home.serving_state, DesiredState((model("m", kind),), (), 1))
    folders = [str(bundle_folder(digest)) for digest in code_digests(plan(kind))]
    files = subprocess.check_output([sys.executable, "-c", AUDITED_REPLICA], text=True)
    assert not [name for name in (*folders, "captured_code", __file__) if name in files]
    for module in ("serving/functions/pool.py", "user_code/calls.py"):
        assert (module in files) == (kind == "row")


def test_a_failed_import_affects_only_its_request(server, model):
    server.serve(model("m", "row"))
    assert server.predict("m", "import secret").json()["degradation"]["level"] > 0
    assert server.predict("m", "fine").json()["degradation"]["level"] == 0
    (status,) = server.replica.slots.status()
    assert "raised ModuleNotFoundError (see" in status.reason


def test_the_summary_has_every_function_and_reason():
    log = FailureLog("ModelFamily/m")
    for name, kind in [("g", "KeyError")] * 2 + [("g", "OSError")] + [("h", "OSError")] * 1_001:
        failure = CallFailure("exception", f"function {name} raised {kind}: ada")
        log.record(name, [failure], hides_values=False)
    assert log.summary() == (
        "function 'g' failed in 3 requests in 10 minutes: raised KeyError (2), raised OSError (1); "
        "function 'h' failed in at least 1,000 requests in 10 minutes: raised OSError "
        "(see tondo logs)"
    )


@pytest.mark.parametrize(
    ("reason", "error", "suffix"),
    [
        ("raised ValueError", "Traceback\nValueError: boom", ": boom"),
        ("raised Error", "Traceback\nbinascii.Error: boom", ": boom"),
        ("exited (signal 6)", "function g exited (signal 6)", ""),
        ("cannot start", "OSError: full", ": OSError: full"),
    ],
)
def test_a_log_line_names_its_cause_once(reason, error, suffix):
    text = f"function 'g' failed: {reason}"
    assert _format_message({"text": text, "about": {"error": error}}) == text + suffix
