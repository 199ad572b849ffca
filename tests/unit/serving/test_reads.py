"""A replica names the caller of each prediction, and counts lookups without waiting."""

import asyncio
import json
import random
from collections import Counter
from contextvars import copy_context
from dataclasses import replace
from threading import Event

import pytest

from tests.support.app.installation import wait_until
from tests.unit.conftest import BODY, PLAN, json_lines
from tondo.app.access.keys import KeyFile
from tondo.features.durations import HOUR
from tondo.serving.arms.split import SHADOW, Split, serving_name
from tondo.serving.inputs.call import Call
from tondo.serving.inputs.policy import ServingPolicy
from tondo.serving.models.desired import DesiredModel, DesiredState
from tondo.serving.prediction_logs.buffer import BufferedLog
from tondo.serving.reads import DataRead, ReadCounter
from tondo.serving.web.access import FileKeyValidator

PATH, READ = "/v1/models/late/predict", DataRead("ann", "look up", "FeatureService/a")


@pytest.fixture
def audited(replica, tmp_path):
    key = KeyFile(tmp_path / "keys.json", replica.clock).create("ann")
    replica.headers, replica.counts = {b"authorization": f"Bearer {key}".encode()}, Counter()
    replica.app.handler.keys = FileKeyValidator(tmp_path / "keys.json", replica.clock)
    replica.predictor.reads = ReadCounter(replica.counts.update)
    replica.log = replica.predictor._log = BufferedLog(replica.sink)
    return replica


def logged(replica):
    replica.log.flush()
    return [row for _, table in replica.sink.tables for row in table.to_pylist()]


def test_every_interface_logs_its_caller(audited):
    body, key = json.dumps(BODY).encode(), audited.headers[b"authorization"]

    async def inline_and_by_handle():
        copy_context().run(audited.app.at_once, Call(PATH, audited.headers, body))
        await audited.replica.predict("late", BODY)

    audited.ask(PATH, {"rows": 600 * [BODY]}, headers=audited.headers.items())
    audited.raw(PATH, "application/x-ndjson", body + b"\n", authorization=key)
    asyncio.run(inline_and_by_handle())
    assert Counter(row["_caller"] for row in logged(audited)) == {"key:ann": 602, "ray": 1}


@pytest.mark.parametrize("part", ["caller", "_caller"])
def test_a_chain_logs_its_caller_and_keeps_its_own_columns(audited, part):
    policy = ServingPolicy("both", chain={"parts": [{"name": part, "model": "a"}], "weights": {}})
    audited.replica.set_models(DesiredState((DesiredModel("a", 1, "/p", "d1"),), (), 2, (policy,)))
    audited.ask("/v1/models/both/predict", headers=audited.headers.items())
    model, chain = logged(audited)
    assert model["_caller"] == "key:ann"
    assert chain.items() >= {"_caller": "key:ann", part: 2.5}.items()


def test_a_shadow_logs_the_caller_from_its_own_thread(audited):
    current = DesiredModel("late", 1, "/p", "d1")
    shadow = replace(current, name=serving_name("late", SHADOW), arm=SHADOW)
    split = Split("late", "s", shadowed=True)
    audited.replica.set_models(DesiredState((current, shadow), (), 2, splits=(split,)))
    audited.ask(PATH, headers=audited.headers.items())
    wait_until(lambda: len(logged(audited)) == 2, 20, "the shadow has predicted")
    assert [row["_caller"] for row in logged(audited)] == ["key:ann", "key:ann"]


def test_only_responses_with_feature_values_are_counted(audited):
    features, headers = f"/v1/features/{PLAN.service}", audited.headers.items()
    assert audited.ask(features, headers=headers)[0] == 200
    assert audited.ask(PATH, headers=headers, query=b"explain=1")[0] == 200
    assert audited.ask(PATH, headers=headers)[0] == 200
    assert (audited.ask(features)[0], audited.ask(features, b"x", headers=headers)[0]) == (401, 400)
    audited.replica.close()
    (((read, _), count),) = audited.counts.items()
    assert (read.actor, read.subject, count) == ("key:ann", f"FeatureService/{PLAN.service}", 2)


def test_counts_are_exact_however_writes_fail():
    rng, sent, written = random.Random(3), Counter(), Counter()

    def write(counts):
        if rng.random() < 0.5:
            raise OSError("the head is down")
        written.update(counts)

    counter = ReadCounter(write, 0.002, 0.001)
    for step in range(20_000):
        read, hour = READ._replace(actor=str(step % 7)), step // 3_000
        sent[read, hour] += 1
        assert counter.add(read, hour * HOUR) == (sent[read, hour] == 1)
    wait_until(lambda: written == sent, 20, "all counts are written")


def test_a_write_that_hangs_delays_neither_requests_nor_the_end():
    began, may_end = Event(), Event()
    counter = ReadCounter(lambda _: (began.set(), may_end.wait()), first_s=0)
    counter.add(READ, 0)
    assert began.wait(20)
    counter.add(READ, 0)
    with json_lines("tondo.audit") as lines:
        counter.close(0)
    may_end.set()
    assert [(line["actor"], line["requests"]) for line in lines()] == [("ann", 2)]
