"""Coordinates an erasure with the processes of a running platform, without restarting any."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from itertools import product
from typing import Any

from tondo.app.control.client import ActorControl, check_release
from tondo.app.data.features import materialization_lock, prediction_writers
from tondo.app.data.streams import current_node_id
from tondo.app.errors import Conflict, Unavailable
from tondo.app.governance.erasure.service.runtime import LOCK_TIMEOUT_S, ErasureRuntime, retry
from tondo.app.installation.actor_calls import ActorCaller
from tondo.app.installation.actor_names import (
    EVENT_WRITER_NAME,
    cache_actor_names,
    stream_actor_names,
)
from tondo.app.installation.cluster import Cluster, actor_names, connect
from tondo.app.installation.compose import Platform
from tondo.app.installation.other_nodes import HomePublisher
from tondo.app.installation.pending_erasures import edit_pending, read_pending
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureView
from tondo.features.errors import StreamPaused

_CALL_TIMEOUT_S = 600.0
_RECOVERY_TIMEOUT_S = 60.0


class ClusterErasureRuntime(ErasureRuntime):
    """Publishes each change in the file of pending erasures, then waits for it to take effect.

    A process that starts meanwhile reads the same file, so it needs no message.
    """

    is_live = True

    def __init__(self, platform: Platform, cluster: Cluster) -> None:
        self._platform, self._cluster, self._ray = platform, cluster, connect(cluster)
        with suppress(Unavailable):  # an erasure does not need the control loop
            check_release(ActorControl(cluster).call("status"))

    def sync(self) -> None:
        retry(self._sync, Unavailable, _RECOVERY_TIMEOUT_S)

    def commit_predictions(self) -> None:
        self.sync()
        for name in prediction_writers(self._ray):
            retry(partial(self._call, name, "commit"), Unavailable, _RECOVERY_TIMEOUT_S)

    @contextmanager
    def pause(self, sources: Sequence[Source], views: Sequence[FeatureView]) -> Iterator[None]:
        with ExitStack() as stack:

            def lock(view: FeatureView, purpose: str) -> None:
                stack.enter_context(materialization_lock(self._platform.home, view, purpose))

            # The locks come first, because a running materialization needs the workers.
            for view, purpose in product(views, ("materialize", "outage")):
                self.when_unlocked(partial(lock, view, purpose))
            stack.callback(self.resume)
            # A worker reopens its topic only after a successful reload, so topics pause first.
            topics = [source for source in sources if source.topic]
            self._set_paused([], topics)
            for name in self._running_workers(topics):
                self._call(name, "reload")
            self._set_paused(sources, topics)
            for name in self._running_workers(sources):
                retry(partial(self._pause_worker, name), Unavailable, _RECOVERY_TIMEOUT_S)
            yield

    def resume(self) -> None:
        pending = read_pending(self._platform.home)
        if pending.paused_workers or pending.paused_topics:
            if self._has_event_writer():  # it may still be moving a log for a killed command
                self._call(EVENT_WRITER_NAME, "wait_for_erasure", timeout_s=None)
            self._set_paused([], [])

    def clear_caches(self) -> None:
        for name in cache_actor_names(self._platform.settings.online.cache_actors):
            self._call(name, "clear")

    def when_unlocked[T](self, action: Callable[[], T]) -> T:
        return retry(action, Conflict, LOCK_TIMEOUT_S)

    def run_isolated[T](self, action: Callable[[], T]) -> T:
        return self._run_on_nodes(action, [current_node_id()])[0]

    def run_on_other_nodes[T](self, action: Callable[[], T]) -> list[T]:
        nodes = {node["NodeID"] for node in self._ray.nodes() if node["Alive"]}
        return self._run_on_nodes(action, nodes - {current_node_id()})

    def erase_events(
        self, platform: Platform, source: Source, offsets: Mapping[int, Collection[int]]
    ) -> int:
        if not self._has_event_writer():
            return super().erase_events(platform, source, offsets)
        arguments = source.stream, source.partitions, offsets
        return int(self._call(EVENT_WRITER_NAME, "erase", *arguments, timeout_s=None))

    def _sync(self) -> None:
        from tondo.serving.on_ray import flush_predictions, quiet_serve_logs

        HomePublisher(self._platform.home).tell()
        if self._has_event_writer():
            self._call(EVENT_WRITER_NAME, "sync_erasures")
        quiet_serve_logs()
        try:
            flush_predictions(self._platform.settings.serving.places)  # also updates their masks
        except Exception as error:
            raise Unavailable("the replicas are not responding", "Run tondo status.") from error

    def _has_event_writer(self) -> bool:
        return any(source.stream for source in self._platform.library().sources())

    def _running_workers(self, sources: Sequence[Source]) -> set[str]:
        names = {name for source in sources for name in stream_actor_names(source)}
        return names.intersection(actor_names(self._ray))

    def _set_paused(self, workers: Sequence[Source], topics: Sequence[Source]) -> None:
        with edit_pending(self._platform.home) as pending:
            pending.paused_workers = [str(source.stream) for source in workers]
            pending.paused_topics = [str(source.stream) for source in topics]
        HomePublisher(self._platform.home).tell()

    def _pause_worker(self, name: str) -> None:
        """Makes a worker close its checkpoint and log, which it cannot reopen while paused."""
        try:
            self._call(name, "reload")
        except StreamPaused:
            return
        raise Unavailable(f"{name} did not pause", "Run tondo restart.")

    def _call(
        self, name: str, method: str, *arguments: Any, timeout_s: float | None = _CALL_TIMEOUT_S
    ) -> Any:
        def submit(actor: Any) -> Any:
            return getattr(actor, method).remote(*arguments)

        actors = ActorCaller(self._platform, self._cluster, timeout_s=timeout_s)
        try:
            return actors.call_each({name: submit})[0]
        except self._ray.exceptions.RayError as error:
            cause = getattr(error, "cause", None)
            message = f"{name} failed: {type(cause or error).__name__}"
            raise Unavailable(message, "Run tondo status.") from error

    def _run_on_nodes[T](self, action: Callable[[], T], nodes: Collection[str]) -> list[T]:
        from tondo.actors.detached import node_affinity

        # The action is an argument, because Ray would keep a function, and the keys in it, forever.
        task = self._ray.remote(num_cpus=0, max_calls=1)(_call_action)
        calls = [task.options(scheduling_strategy=node_affinity(n)).remote(action) for n in nodes]
        return list(self._ray.get(calls))


def _call_action[T](action: Callable[[], T]) -> T:
    return action()
