"""Carries the gateway's requests to the replicas of hosted models, through Serve's handles."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncGenerator
from contextlib import suppress
from pathlib import Path
from typing import Any

from ray import serve
from ray.exceptions import RayError
from ray.serve.exceptions import BackPressureError, RayServeException

from tondo.genai_gateway.hosting.routes import read_hosted_models
from tondo.genai_gateway.hosting.spec import ResponsePart, ServerFailure, ServerRequest
from tondo.serving.capacity.dedicated_replicas import LANGUAGE_MODEL_PREFIX

APP_PREFIX, DEPLOYMENT_NAME = LANGUAGE_MODEL_PREFIX, "LanguageModel"
MAX_QUEUED = 256
_RETRY_INTERVAL_S = 0.1


def open_handle(model: str) -> Any:
    """Returns the handle of a model's replicas. Raises KeyError if it is not deployed."""
    return serve.get_deployment_handle(DEPLOYMENT_NAME, APP_PREFIX + model)


class ServeRelay:
    """A ``Relay``. Serve chooses the replica, queues requests, and starts replicas for them."""

    def __init__(self) -> None:
        self._handles: dict[str, Any] = {}
        self._open_lock = threading.Lock()

    def connect(self, hosted_models: Path) -> None:
        """Opens the handles before their first request, because only the head knows replicas."""
        for model in read_hosted_models(hosted_models) if hosted_models.exists() else ():
            with suppress(KeyError):
                self._open(model.server)

    def _open(self, model: str) -> None:
        with self._open_lock:
            if model not in self._handles:
                self._handles[model] = open_handle(model).options(stream=True)

    async def __call__(self, model: str, request: ServerRequest) -> AsyncGenerator[ResponsePart]:
        """Yields a replica's response."""
        response = (await self._handle(model)).relay.remote(request)
        is_finished = False
        try:
            async for part in response:
                yield part
            is_finished = True
        except BackPressureError:
            yield ServerFailure(f"{model} has too many requests waiting", "Raise max_replicas.")
        except (RayError, RayServeException) as error:
            yield ServerFailure(
                f"a replica of {model} failed: {type(error).__name__}", "Try again."
            )
        finally:
            if not is_finished:
                response.cancel()

    async def _handle(self, model: str) -> Any:
        """Waits until the model is deployed. The caller gives up if that has failed."""
        while model not in self._handles:
            try:
                await asyncio.to_thread(self._open, model)
            except KeyError:
                await asyncio.sleep(_RETRY_INTERVAL_S)
        return self._handles[model]
