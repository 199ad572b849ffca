"""A gateway on a real socket, before model servers on real sockets, in a thread of their own."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import AsyncExitStack, contextmanager

import uvicorn

from tests.support.genai_gateway.gateway_world import Answering, ModelServer, model_server
from tondo.genai_gateway.http import GatewayApp


@contextmanager
def served(
    build: Callable[[list[ModelServer]], GatewayApp], answers: Sequence[Answering] = ()
) -> Iterator[tuple[str, list[ModelServer]]]:
    """The gateway's address, without ``/llm``, and a model server for each of ``answers``."""
    ready, stopping = threading.Event(), threading.Event()
    found: list[str] = []
    models: list[ModelServer] = []

    async def main() -> None:
        async with AsyncExitStack() as stack:
            for answer in answers:
                models.append(await stack.enter_async_context(model_server(answer)))
            settings = uvicorn.Config(build(models), port=0, log_level="warning", lifespan="on")
            server = uvicorn.Server(settings)
            task = asyncio.create_task(server.serve())
            while not server.started:
                await asyncio.sleep(0.01)
            found.append(f"http://127.0.0.1:{server.servers[0].sockets[0].getsockname()[1]}")
            ready.set()
            await asyncio.to_thread(stopping.wait)
            server.should_exit = True
            await task

    thread = threading.Thread(target=lambda: asyncio.run(main()))
    thread.start()
    assert ready.wait(60)
    try:
        yield found[0], models
    finally:
        stopping.set()
        thread.join(60)
