"""Runs one replica on Uvicorn, without Ray Serve or HAProxy."""

from __future__ import annotations

import asyncio
import signal
import socket
from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING

import uvicorn

from tondo.features.errors import Conflict, TondoError
from tondo.serving.inputs.call import Call, Headers
from tondo.serving.monitoring.prometheus import MEDIA_TYPE, PrometheusExporter
from tondo.serving.replica import Replica, tune_interpreter
from tondo.serving.web.access import OpenAccess, require_local_host
from tondo.serving.web.response_buffering import enable_write_coalescing
from tondo.serving.web.shell import FastPathMiddleware, Receive, Scope, Send

if TYPE_CHECKING:
    from tondo.serving.tls.renewal import RenewedCertificate

_METRICS_PATH = "/metrics"
_KEEP_ALIVE_S = 75
"""Longer than the idle timeout of most load balancers, so that they close connections first."""
_SHUTDOWN_S = 30
_RPC_GRACE_S = 5.0


@dataclass(frozen=True, slots=True)
class _AppWithMetrics:
    """Serves ``/metrics`` to callers with any valid key, and passes on all other requests."""

    replica: Replica
    exporter: PrometheusExporter

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["path"] != _METRICS_PATH:
            await self.replica.http(scope, receive, send)
            return
        call = Call(_METRICS_PATH, dict(scope["headers"]))
        try:
            handler = self.replica.app.handler
            authorization = call.headers.get(b"authorization", b"")
            if isinstance(handler.keys, OpenAccess):
                require_local_host(call.headers.get(b"host", b""))
            elif not handler.keys.allows(authorization):
                handler.check_key(call)
            body = await asyncio.to_thread(self.exporter.render)
            headers: Headers = [(b"content-type", MEDIA_TYPE)]
            status = 200
        except TondoError as error:
            status, headers, body = self.replica.app.error_response(error, call)
        await send({"type": "http.response.start", "status": status, "headers": headers})
        await send({"type": "http.response.body", "body": body})


def bind(host: str, port: int) -> socket.socket:
    """Reserves a port without accepting connections yet. Raises Conflict if that fails."""
    listener = socket.socket(
        socket.AF_INET6 if ":" in host else socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP
    )
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    try:
        listener.bind((host, port))
    except OSError as error:
        listener.close()
        raise Conflict(
            f"cannot listen on {host}:{port}: {error.strerror}", "Choose another --port or --host."
        ) from None
    return listener


class ReplicaServer:
    """Serves a started replica over HTTP and gRPC. Use one per process, in the main thread."""

    def __init__(
        self, replica: Replica, exporter: PrometheusExporter, certificate: RenewedCertificate | None
    ) -> None:
        self._replica, self._certificate = replica, certificate
        enable_write_coalescing()
        self._server = uvicorn.Server(
            uvicorn.Config(
                _AppWithMetrics(replica, exporter),
                interface="asgi3",
                lifespan="off",
                ws="none",
                access_log=False,
                log_config=None,
                proxy_headers=False,
                server_header=False,
                timeout_keep_alive=_KEEP_ALIVE_S,
                timeout_graceful_shutdown=_SHUTDOWN_S,
            )
        )

    def run(self, listener: socket.socket, on_ready: Callable[[], None]) -> None:
        """Serves until SIGTERM, Ctrl-C or ``stop``, and then finishes the requests in flight."""
        # Uvicorn raises the signal again when it is done, which would skip the caller's cleanup.
        for number in (signal.SIGINT, signal.SIGTERM):
            signal.signal(number, lambda *_: self.stop())
        self._server.config.load()
        if self._certificate is not None:
            self._server.config.ssl = self._certificate.server_context()
        tune_interpreter()
        FastPathMiddleware.open(self._replica.http)
        listener.listen(self._server.config.backlog)
        with asyncio.Runner(loop_factory=_loop_factory()) as runner:
            runner.run(self._serve(listener, on_ready))

    def stop(self) -> None:
        """Makes ``run`` return. Any thread may call this."""
        self._server.should_exit = True

    async def _serve(self, listener: socket.socket, on_ready: Callable[[], None]) -> None:
        if rpc := self._replica.rpc:
            await rpc.start()
        on_ready()
        await self._server.serve([listener])
        if rpc:
            await rpc.stop(_RPC_GRACE_S)


def _loop_factory() -> Callable[[], asyncio.AbstractEventLoop]:
    try:
        import uvloop
    except ImportError:
        return asyncio.new_event_loop
    return uvloop.new_event_loop
