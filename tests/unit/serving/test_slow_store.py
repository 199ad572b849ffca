"""A request that waits for a store holds up no other request, on any interface."""

import asyncio
import json
import socket
from concurrent.futures import Future
from contextlib import asynccontextmanager

import pytest
import uvicorn

from tests.unit.conftest import BODY
from tondo.features.errors import Unavailable
from tondo.features.system import fibers
from tondo.serving.inputs.policy import ServingPolicy
from tondo.serving.models.desired import DesiredModel, DesiredState
from tondo.serving.web.shell import FastPathMiddleware
from tondo.serving.web.short_requests import ShortRequests

MISS = {**BODY, "entities": {"carrier": "miss"}}


@pytest.fixture
def store(replica, monkeypatch):
    """A future that reads of the carrier "miss" wait for."""
    reply, read = Future(), replica.reader.read

    def read_slowly(rows, times):
        if rows[0]["carrier"] == "miss" and not reply.done():
            fibers.wait_for_thread(reply, 60)
        return read(rows, times)

    monkeypatch.setattr(replica.reader, "read", read_slowly)
    monkeypatch.setattr(FastPathMiddleware, "at_once", replica.app.at_once)
    return reply


@asynccontextmanager
async def serving(replica):
    """Yields the server, and a function that sends data on a new connection."""
    listener, writers = socket.create_server(("127.0.0.1", 0)), []
    config = uvicorn.Config(replica.app, http=ShortRequests, lifespan="off", log_config=None)
    server = uvicorn.Server(config)
    running = asyncio.create_task(server.serve([listener]))

    async def connect(data):
        reader, writer = await asyncio.open_connection(*listener.getsockname())
        writer.write(data)
        writers.append(writer)
        return reader, writer

    async with asyncio.timeout(30):
        yield server, connect
        for writer in writers:
            writer.close()
        server.should_exit = True
        await running


def request(body, name="r"):
    content = json.dumps(body)
    return (
        f"POST /v1/models/late/predict HTTP/1.1\r\nHost: localhost\r\nX-Request-Id: {name}\r\n"
        f"X-Request-Timeout-Seconds: 60\r\nContent-Length: {len(content)}\r\n\r\n{content}"
    ).encode()


async def response(reader):
    head = await reader.readuntil(b"\r\n\r\n")
    body = await reader.readexactly(int(head.split(b"content-length: ")[1].split()[0]))
    assert head.startswith(b"HTTP/1.1 200"), body
    return json.loads(body)


async def until(condition):
    while not condition():
        await asyncio.sleep(0.001)


@pytest.mark.parametrize("rows", [1, 500])
def test_a_cached_request_passes_waiting_ones(replica, store, rows):
    async def main():
        async with serving(replica) as (_, connect):
            waiting = [await connect(request({"rows": [MISS] * rows}, f"m{n}")) for n in range(4)]
            await until(lambda: replica.app.admission.in_flight == 4)
            reader, _ = await connect(request({"rows": [BODY] * rows}))
            assert len((await response(reader))["predictions"]) == rows
            store.set_result(None)
            return [(await response(reader))["request_id"] for reader, _ in waiting]

    assert asyncio.run(main()) == ["m0", "m1", "m2", "m3"]


def test_waiting_requests_use_up_no_limit(replica, store):
    admission, predict = replica.app.admission, replica.replica.predict

    async def main():
        waiting = []
        while len(waiting) < 600:
            waiting.append(asyncio.create_task(predict("late", MISS)))
            await until(lambda: admission.in_flight == len(waiting) or waiting[-1].done())
        assert (await predict("late", BODY))["predictions"] == [2.5]
        waiting.pop().cancel()
        await until(lambda: admission.in_flight <= len(waiting))
        store.set_result(None)
        await asyncio.gather(*waiting)

    asyncio.run(main())
    assert (admission.in_flight, admission.active, round(admission.waiting)) == (0, 0, 0)


FIRST = request(MISS, "first")
HEAD_END = FIRST.index(b"\r\n\r\n")


@pytest.mark.sampled
@pytest.mark.parametrize("cut", [0, 9, *range(HEAD_END, HEAD_END + 6), len(FIRST), len(FIRST) + 9])
def test_pipelined_responses_stay_in_order(replica, store, cut):
    data = FIRST + request(BODY, "second")

    async def main():
        async with serving(replica) as (_, connect):
            reader, writer = await connect(data[:cut])
            await response((await connect(request(BODY)))[0])  # the server has read the first part
            writer.write(data[cut:])
            await response((await connect(request(BODY)))[0])
            store.set_result(None)
            return [(await response(reader))["request_id"] for _ in range(2)]

    assert asyncio.run(main()) == ["first", "second"]


def test_a_stopping_server_finishes_a_waiting_request(replica, store):
    async def main():
        async with serving(replica) as (server, connect):
            reader, _ = await connect(request(MISS))
            await until(lambda: replica.app.admission.in_flight)
            (connection,) = server.server_state.connections
            connection.shutdown()
            store.set_result(None)
            return (await response(reader))["predictions"], await reader.read()

    assert asyncio.run(main()) == ([2.5], b"")


def test_a_fallback_model_is_loaded_after_a_wait(replica, store, monkeypatch):
    models = DesiredModel("late", 1, "/p", "d1"), DesiredModel("spare", 5, "/p", "d5")
    policy = ServingPolicy("late", fallback="spare")
    replica.replica.set_models(DesiredState(models, (), 9, (policy,)))
    get = replica.cache.get
    monkeypatch.setattr(
        replica.cache, "get", lambda key: None if key == models[1].key else get(key)
    )

    def fail(matrix):
        raise Unavailable("the model is broken")

    monkeypatch.setattr(replica.predictor.model("late").runtime, "predict", fail)

    async def main():
        async with serving(replica) as (_, connect):
            reader, _ = await connect(request(MISS))
            await until(lambda: replica.app.admission.in_flight)
            store.set_result(None)
            return await response(reader)

    result = asyncio.run(main())
    assert (result["predictions"], result["degradation"]["level"]) == ([6.5], 4)
    assert (replica.app.admission.in_flight, replica.app.admission.active) == (0, 0)
