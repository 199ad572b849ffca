"""The Serve replica that supervises a model's server. It imports little, to start quickly."""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path
from typing import Any

import orjson

from tondo.features.system.extras import module_install_hint
from tondo.features.system.ray_internals.cluster import SharedValues
from tondo.genai_gateway.hosting.spec import (
    HostingError,
    ResponsePart,
    ServerFailure,
    ServerRequest,
    ServerSpec,
)
from tondo.genai_gateway.hosting.supervisor import Supervisor

_VALUES = SharedValues(b"tondo-language-models")
_PROGRESS_INTERVAL_S = 0.25
_NICENESS = 10


class ModelNotes:
    """What the control plane and a model's replicas tell each other, even before those run."""

    FIELDS = ("configuration", "progress", "failure", "crash", "has_started", "folder", "adapter")

    def __init__(self, model: str) -> None:
        self._model, self._last_step, self._last_progress_at = model, "", 0.0

    def read(self, field: str) -> Any:
        """Returns a field's JSON data, or None."""
        return orjson.loads(_VALUES.get(f"{self._model}/{field}") or b"null")

    def write(self, field: str, value: object) -> None:
        """Sets a field, or removes it for None."""
        if value is None:
            _VALUES.remove(f"{self._model}/{field}")
        else:
            _VALUES.put(f"{self._model}/{field}", orjson.dumps(value))

    def progress(self, step: str, done: int, total: int) -> None:
        """Publishes the progress of a start, a few times a second."""
        now = time.monotonic()
        if step != self._last_step or now > self._last_progress_at + _PROGRESS_INTERVAL_S:
            self._last_step, self._last_progress_at = step, now
            self.write("progress", [step, done, total])

    def crashed(self, reason: str) -> None:
        """Publishes that a server has exited."""
        self.write("crash", [reason, time.time_ns() // 1_000])

    def adapter_failed(self, adapter: str) -> None:
        """Asks the control plane to check an adapter again."""
        self.write("adapter", [adapter, time.time_ns() // 1_000])


class ModelReplica:
    """Gets requests only once its server has started."""

    _supervisor: Supervisor | None = None

    async def __init__(self, home: str, spec: ServerSpec) -> None:  # type: ignore[misc]
        self._notes = notes = ModelNotes(spec.name)
        self._model = spec.model

        def start() -> Supervisor:
            os.nice(_NICENESS)  # on Linux, only for this thread, which may convert the model
            return Supervisor(spec, partial(_locate_adapter, home), notes)

        try:
            self._supervisor = await asyncio.to_thread(start)
            notes.write("folder", self._supervisor.folder_digest)
        except Exception as error:
            self._report(error)
            raise
        finally:
            notes.write("progress", None)
        notes.write("has_started", True)
        notes.write("failure", None)

    async def relay(self, request: ServerRequest) -> AsyncIterator[ResponsePart]:
        """Yields the server's response to a request."""
        assert self._supervisor is not None
        async for part in self._supervisor.relay(request):
            yield part

    async def check_adapter(
        self, model: str, adapter: str, adapters: tuple[str, ...]
    ) -> ServerFailure | None:
        """Loads and tries an adapter, and returns what is wrong with it."""
        assert self._supervisor is not None
        if model != self._model:
            return ServerFailure(f"a replica is still running {self._model}")
        try:
            await self._supervisor.check_adapter(adapter, adapters)
        except HostingError as error:
            return ServerFailure(error.what, error.hint)
        return None

    async def check_health(self) -> None:
        """Starts a server that has exited again. If that fails, Serve replaces the replica."""
        assert self._supervisor is not None
        try:
            await self._supervisor.restart_if_exited()
        except Exception as error:
            self._report(error)
            raise

    def __del__(self) -> None:
        if self._supervisor is not None:
            self._supervisor.close()

    def _report(self, error: Exception) -> None:
        if isinstance(error, ModuleNotFoundError):
            error = HostingError(f"{error.name} is not installed", module_install_hint("gguf"))
        elif not isinstance(error, HostingError):
            error = HostingError(f"the model cannot be loaded: {type(error).__name__}: {error}")
        self._notes.write("failure", [error.what, error.hint])


def _locate_adapter(home: str, digest: str) -> Path:
    from tondo.app.errors import TondoError
    from tondo.app.installation.cluster import read_cluster
    from tondo.app.installation.compose import Platform, platform_at
    from tondo.app.installation.home import Home
    from tondo.app.installation.settings import parse_saved_settings

    try:
        if cluster := read_cluster(Home(Path(home)).cluster):  # without waiting for the head
            platform = Platform(parse_saved_settings(cluster.settings, cluster.home))
        else:
            platform = platform_at(Path(home))
        return platform.artifacts().path(digest)
    except TondoError as error:
        raise HostingError(error.what, error.hint) from None
