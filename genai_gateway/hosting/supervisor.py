"""Keeps one replica's inference server running, and relays requests to it."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterable
from contextlib import aclosing, suppress
from pathlib import Path
from typing import Protocol

import orjson

from tondo.genai_gateway.errors import UpstreamFailed
from tondo.genai_gateway.hosting.engine import Engine, Server
from tondo.genai_gateway.hosting.llama_cpp import LlamaCpp
from tondo.genai_gateway.hosting.llama_requests import cut_at_stop_sequence
from tondo.genai_gateway.hosting.options import (
    UnsupportedRequest,
    select_options,
    without_empty_prefill,
)
from tondo.genai_gateway.hosting.sources import HUB_NAME_PATTERN, find_source, read_settings
from tondo.genai_gateway.hosting.spec import (
    COUNT_PATH,
    HostingError,
    ResponseHead,
    ResponsePart,
    ServerFailure,
    ServerRequest,
    ServerSpec,
)
from tondo.genai_gateway.hosting.vllm import Vllm
from tondo.genai_gateway.upstreams.connection import HttpUpstream

_SEND_INTERVAL_S = 0.025
"""Tokens that follow each other more quickly are relayed together, as each part has a cost."""
_EXIT_WAIT_S = 0.1


class Observer(Protocol):
    """Learns what happens to a replica's server. Any thread may call it."""

    def progress(self, step: str, done: int, total: int) -> None:
        """A step of the start has processed ``done`` of ``total`` bytes."""
        ...

    def crashed(self, reason: str) -> None:
        """The server has exited, and is being started again."""
        ...

    def adapter_failed(self, adapter: str) -> None:
        """A request has failed, because its adapter cannot be loaded."""
        ...


class Supervisor:
    """Runs a model's server. Creating it blocks until that has started, or raises HostingError.

    ``locate_adapter`` returns the verified folder of the package with a digest. A model's own
    folder can change at any time, so ``folder_digest`` identifies what was loaded from it.
    """

    def __init__(
        self, spec: ServerSpec, locate_adapter: Callable[[str], Path], observer: Observer
    ) -> None:
        self._spec, self._locate_adapter, self._observer = spec, locate_adapter, observer
        try:
            self.folder_digest = self._read_folder_digest()
            self._engine: Engine = (Vllm if spec.gpus else LlamaCpp)(spec, observer.progress)
            self._server = self._engine.start({}, None)
            self._stop_if_folder_changed(self._server)
        except OSError as error:
            raise HostingError(
                f"{spec.model} cannot be prepared: {error}", "Check the free disk space."
            ) from error
        self._upstream = HttpUpstream(private=True)
        self._adapters: dict[str, Path] = {}
        self._control_tokens: dict[str, list[str]] = {}
        self._change: asyncio.Future[None] | None = None
        self._reported_crash: Server | None = None
        self._restart_error: HostingError | None = None

    async def relay(self, request: ServerRequest) -> AsyncIterator[ResponsePart]:
        """Yields the head and the chunks of the server's response. It may end with a failure."""
        try:
            server = await self._server_for(request.adapter, request.adapters)
        except HostingError as error:
            if request.adapter:
                self._observer.adapter_failed(request.adapter)
            yield ServerFailure(error.what, error.hint)
            return
        server.requests += 1
        try:
            async with aclosing(self._respond(server, request)) as parts:
                async for part in parts:
                    yield part
        except UnsupportedRequest as error:
            yield ResponseHead(400, "application/json")
            yield orjson.dumps({"error": {"message": str(error), "type": "invalid_request_error"}})
        except (UpstreamFailed, HostingError) as failure:
            await asyncio.sleep(_EXIT_WAIT_S)  # its connections close a moment before it exits
            reason = server.process.exit_reason() or failure.what
            yield ServerFailure(f"the server of {self._spec.name} failed: {reason}", "Try again.")
        finally:
            server.requests -= 1
            self._stop_if_replaced(server)

    async def check_adapter(self, adapter: str, adapters: tuple[str, ...]) -> None:
        """Loads an adapter, and checks that the server prompts it as it was trained."""
        server = await self._server_for(adapter, adapters)
        sample = read_settings(self._adapters[adapter], "manifest.json")["sample"]
        # Without the grammar, llama.cpp fails if the one token is only half of a character.
        probe = {"messages": sample["messages"], "max_tokens": 1, "grammar": 'root ::= "."'}
        body = self._engine.address(server, adapter, probe)
        server.requests += 1
        try:
            response = await asyncio.to_thread(server.process.call, "/v1/chat/completions", body)
        finally:
            server.requests -= 1
            self._stop_if_replaced(server)
        if (count := orjson.loads(response)["usage"]["prompt_tokens"]) != sample["tokens"]:
            raise HostingError(
                f"the server turns a sample prompt into {count} tokens, but the training turned "
                f"it into {sample['tokens']}",
                "Serve the base model with the tokenizer and chat template that it was tuned with.",
            )

    async def restart_if_exited(self) -> None:
        """Starts a server that has exited again. Raises HostingError for as long as that fails."""
        if not self._server.process.exit_reason():
            return
        if self._change is None or self._change.done():
            self._begin_change("", self._server.adapters)
        if self._restart_error is not None:
            raise self._restart_error

    def close(self) -> None:
        """Stops the server."""
        self._server.process.stop()

    def _read_folder_digest(self) -> str:
        """Returns "" for a model from the hub, which cannot change, and for a GGUF file."""
        if HUB_NAME_PATTERN.fullmatch(self._spec.model):
            return ""
        source = find_source(self._spec.model, accepts_gguf=not self._spec.gpus)
        return "" if source.is_gguf else source.digest(self._observer.progress)

    def _stop_if_folder_changed(self, server: Server) -> None:
        try:
            if self._read_folder_digest() != self.folder_digest:
                raise HostingError(f"{self._spec.model} has changed", "Wait for a new replica.")
        except BaseException:
            server.process.stop()
            raise

    async def _respond(
        self, server: Server, request: ServerRequest
    ) -> AsyncGenerator[ResponsePart]:
        self._reject_control_tokens(request)
        body, ignored = select_options(orjson.loads(request.body), self._engine.options)
        body = self._engine.address(server, request.adapter, without_empty_prefill(body))
        if request.path == COUNT_PATH:
            count = await asyncio.to_thread(self._engine.count_tokens, server, body)
            yield ResponseHead(200, "application/json")
            yield orjson.dumps({"input_tokens": count})
            return
        stop_sequences: list[str] = []
        if body.get("stream") and body.get("stop") and not self._engine.names_stop_sequence:
            stop_sequences, body["timings_per_token"] = body.pop("stop"), True
        url = f"{server.process.url}/v1{request.path}"
        response = await self._upstream.post(url, server.process.headers, orjson.dumps(body))
        try:
            yield ResponseHead(response.status, response.headers.get("content-type", ""), ignored)
            chunks = response.chunks()
            if stop_sequences and response.status == 200:
                chunks = cut_at_stop_sequence(chunks, stop_sequences)
            async for chunk in _paced(chunks):
                yield chunk
        finally:
            response.close()  # this also stops the generation

    def _reject_control_tokens(self, request: ServerRequest) -> None:
        """A customer's text must not be able to end its turn, and write an adapter's answer."""
        for token in self._control_tokens.get(request.adapter, ()):
            if orjson.dumps(token)[1:-1] in request.body:
                raise UnsupportedRequest(
                    f"the request contains {token}, which is one of the model's control tokens"
                )

    async def _server_for(self, adapter: str, adapters: tuple[str, ...]) -> Server:
        while self._server.process.exit_reason() or adapter not in ("", *self._server.adapters):
            # A change goes on even if the request that began it is canceled.
            if self._change is not None and not self._change.done():
                with suppress(HostingError):  # it may have been for another adapter
                    await asyncio.shield(self._change)
            else:
                await asyncio.shield(self._begin_change(adapter, adapters))
        return self._server

    def _begin_change(self, adapter: str, adapters: Iterable[str]) -> asyncio.Future[None]:
        self._change = asyncio.ensure_future(self._replace_server(adapter, adapters))
        # A restart has nobody who waits for it, and asyncio would log its error.
        self._change.add_done_callback(lambda change: change.cancelled() or change.exception())
        return self._change

    async def _replace_server(self, adapter: str, others: Iterable[str]) -> None:
        old = self._server
        if (reason := old.process.exit_reason()) and old is not self._reported_crash:
            self._reported_crash = old
            self._observer.crashed(reason)
            old.process.stop()

        def start() -> Server:
            adapters = {adapter: self._prepare_adapter(adapter)} if adapter else {}
            for digest in others:
                with suppress(HostingError):  # its own requests report that
                    adapters[digest] = self._prepare_adapter(digest)
            server = self._engine.start(adapters, None if reason else old)
            if reason and self._spec.gpus:  # vLLM has read the folder again
                self._stop_if_folder_changed(server)
            return server

        try:
            self._server, self._restart_error = await asyncio.to_thread(start), None
        except (HostingError, OSError) as error:
            failure = HostingError(f"the server cannot be started: {error}")
            failure = error if isinstance(error, HostingError) else failure
            self._restart_error = failure if reason and not adapter else self._restart_error
            raise failure from None
        self._stop_if_replaced(old)

    def _prepare_adapter(self, digest: str) -> Path:
        folder = self._locate_adapter(digest)
        manifest, source = read_settings(folder, "manifest.json"), self._engine.source
        base = manifest["base"]
        if source.is_gguf or base["digest"] != (
            self.folder_digest or source.digest(self._observer.progress)
        ):
            raise HostingError(
                f"the adapter was trained on {base['model']}, "
                f"but {self._spec.name} has other weights or settings",
                f"Serve it on {base['model']} as that was at the time, or train it again. "
                "To load a folder that has changed, run: tondo restart",
            )
        self._engine.prepare_adapter(digest, folder)
        self._adapters[digest], self._control_tokens[digest] = folder, manifest["control_tokens"]
        return folder

    def _stop_if_replaced(self, server: Server) -> None:
        if server is not self._server and not server.requests:
            server.process.stop()


async def _paced(chunks: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    """Passes on each chunk at once, but then lets the next ones accumulate for a moment."""
    async for chunk in chunks:
        sent_at = time.monotonic()
        yield chunk
        await asyncio.sleep(_SEND_INTERVAL_S - (time.monotonic() - sent_at))
