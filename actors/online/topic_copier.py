"""The actor that copies a stream worker's topic in a separate process, avoiding GIL contention."""

from __future__ import annotations

import gc
import threading
from contextlib import suppress
from typing import Any

import ray
from ray.exceptions import GetTimeoutError, RayActorError, RayTaskError

from tondo.actors.detached import node_affinity
from tondo.actors.online.feeding import FeedFactory, Feeding
from tondo.features.definitions.sources import Source
from tondo.features.errors import BadInput, TondoError, Unavailable
from tondo.features.stream.landing import GC_THRESHOLD

_TIMEOUT_S = 20.0


class TopicCopier(Feeding):
    """Runs a topic feed in a separate process. Ray stops it if its worker dies."""

    def __init__(self, name: str, open_feed: FeedFactory, source: Source, worker: Any) -> None:
        gc.set_threshold(GC_THRESHOLD)
        super().__init__(name, open_feed, source, lambda: worker.wake.remote())


class CopierClient:
    """A worker's handle to its TopicCopier. Restarts the copier if it dies."""

    def __init__(self, name: str, open_feed: FeedFactory) -> None:
        self._name, self._open_feed = name, open_feed
        self._source: Source | None = None
        self._actor: Any = None
        self._pending_report: Any = None
        self._report: dict[str, Any] = {}
        self._lock = threading.RLock()

    def follow(self, source: Source) -> None:
        """Starts, restarts or stops the copier to match the source definition."""
        with self._lock:
            self._source = source
            if source.topic is None:
                self.close()
            elif self._actor is None:
                self._start()
            else:
                try:
                    self.call("restart", source, timeout=_TIMEOUT_S)
                except Unavailable:
                    self._start()

    def poll(self) -> dict[str, Any]:
        """Returns the latest report without blocking, or an empty dict if no topic is copied."""
        with self._lock:
            if self._actor is None:
                return {}
            try:
                self._report |= ray.get(self._pending_report, timeout=0)
                self._pending_report = self._actor.report.remote()
            except GetTimeoutError:
                pass
            except RayActorError:
                self._report["failing"] = "the topic copier process has died"
                self._start()
            return {"failing": None, **self._report}

    def call(self, method: str, *arguments: Any, timeout: float | None = None) -> Any:
        """Calls a copier method. Re-raises its error, or raises Unavailable."""
        if (actor := self._actor) is None:
            raise BadInput(f"{self._name} does not consume a topic", "Run tondo status.")
        try:
            return ray.get(getattr(actor, method).remote(*arguments), timeout=timeout)
        except RayTaskError as error:
            raise error.cause from None
        except GetTimeoutError, RayActorError:
            raise Unavailable("the topic consumer is not running", "Run: tondo status") from None

    def close(self) -> None:
        """Stops the copier after its current step."""
        with self._lock:
            if self._actor is not None:
                with suppress(TondoError):
                    self.call("close", timeout=_TIMEOUT_S)
                ray.kill(self._actor)
            self._actor = None

    def _start(self) -> None:
        if self._actor is not None:
            ray.kill(self._actor)
        context = ray.get_runtime_context()
        strategy = node_affinity(context.get_node_id(), soft=False)
        copier_class: Any = ray.remote(TopicCopier)
        self._actor = copier_class.options(
            num_cpus=0, max_concurrency=16, scheduling_strategy=strategy, enable_task_events=False
        ).remote(self._name, self._open_feed, self._source, context.current_actor)
        self._pending_report = self._actor.report.remote()
