"""A replica that receives several requests in one turn of its loop."""

import asyncio
import json
import socket
from dataclasses import replace
from types import SimpleNamespace

import uvicorn
from uvicorn.server import ServerState

from tests.support.features.online_world import COMPUTED, CUT, LIFE, VIEW, World, plan
from tests.unit.conftest import Bench
from tondo.features.durations import HOUR
from tondo.serving.inputs.plan import request_shape
from tondo.serving.inputs.policy import ServingPolicy
from tondo.serving.models.desired import DesiredModel, DesiredState
from tondo.serving.prediction_logs.buffer import BufferedLog
from tondo.serving.web import ready_requests, short_requests
from tondo.serving.web.shell import FastPathMiddleware
from tondo.training.package.kernels import matrix_from_rows


class Replica(Bench):
    """Serves the models t1 and t4, whose score is the field limit, and which fail for 13."""

    def __init__(self, folder):
        super().__init__(folder)
        self.world, self.calls = World(), []
        self.world.stream([("a", 4.0, CUT + 1), ("b", 2.5, CUT + 2)], 7, CUT + HOUR)
        self.clock.advance(self.world.clock.now() - self.clock.now())
        self.reader = self.world.reader(VIEW, COMPUTED, cache_us=LIFE)
        models = tuple(DesiredModel(f"t{tier}", tier, "/p", f"d{tier}") for tier in (1, 4))
        policies = tuple(ServingPolicy(f"t{tier}", tier=tier) for tier in (1, 4))
        self.replica.set_models(DesiredState(models, (), 1, policies=policies))

    def load(self, wanted):
        shape = request_shape(plan(VIEW, COMPUTED))

        def predict(matrix):
            self.calls.append((wanted.name, len(matrix)))
            scores = 2.0 * matrix[:, -1]
            assert 13 not in scores
            return scores

        parts = {"prepare": matrix_from_rows, "runtime": SimpleNamespace(predict=predict)}
        return replace(
            super().load(wanted), plan=shape, reader=self.reader, shares_calls=True, **parts
        )

    def exchange(self, *requests, rate=1.0):
        """Delivers the requests in one turn of the loop. Returns the responses, and the log."""
        log = self.predictor._log = BufferedLog(self.sink, rate=rate)
        self.calls, self.sink.tables = [], []
        responses = asyncio.run(self._exchange(requests))
        log.flush()
        self.ids = [body.get("request_id") for _, body in responses]
        numbers = {body.pop("request_id", ""): n for n, (_, body) in enumerate(responses)}
        rows = (row for _, table in self.sink.tables for row in table.to_pylist())
        logged = {}
        for row in rows:
            request_id, *part = row.pop("request_id").split(".")
            logged[numbers.get(request_id), row["row"], *part] = row | {"latency_us": 0}
        return responses, logged

    async def _exchange(self, requests):
        loop, connections, responses = asyncio.get_running_loop(), [], []
        options = uvicorn.Config(self.app, log_config=None), ServerState(), {}
        with socket.create_server(("127.0.0.1", 0)) as listener:
            for _ in requests:
                streams = await asyncio.open_connection(*listener.getsockname())
                _, protocol = await loop.connect_accepted_socket(
                    lambda: short_requests.ShortRequests(*options), listener.accept()[0]
                )
                connections.append((protocol, *streams))
        for (protocol, *_), data in zip(connections, requests, strict=True):
            protocol.data_received(data)
        for protocol, *_ in connections:
            protocol.shutdown()
        for _, reader, writer in connections:
            head, _, body = (await reader.read()).partition(b"\r\n\r\n")
            assert b"content-length: %d\r\n" % len(body) in head
            responses.append((int(head.split()[1]), json.loads(body)))
            writer.close()
        return responses


def start_replica(tmp_path, monkeypatch):
    server = Replica(tmp_path)
    monkeypatch.setattr(FastPathMiddleware, "at_once", server.app.at_once)
    monkeypatch.setattr(short_requests, "_header_cache", {})
    ready_requests._shared_kind.cache_clear()
    monkeypatch.setattr(server.app.admission, "is_costly", lambda *_: False)
    return server


def request(keys, limit=10, model="t4", host="localhost", timeout="60", header="accept: */*"):
    body = json.dumps({"rows": [{"entities": {"k": k}, "request": {"limit": limit}} for k in keys]})
    headers = f"host: {host}\r\nx-request-timeout-seconds: {timeout}\r\ncontent-length: {len(body)}"
    return (
        f"POST /v1/models/{model}/predict HTTP/1.1\r\n{header}\r\n{headers}\r\n\r\n{body}".encode()
    )
