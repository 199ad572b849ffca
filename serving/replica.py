"""A prediction service replica that can run with or without Ray."""

from __future__ import annotations

import gc
import logging
import sys
import threading
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

from tondo.features.durations import SECOND
from tondo.features.errors import DamagedData
from tondo.features.online.reads.invalidation import ChangeFeed
from tondo.serving.admission.admission import headers_of
from tondo.serving.errors import CannotLog
from tondo.serving.inputs import arrow as tables
from tondo.serving.inputs.body import parse_json
from tondo.serving.inputs.call import Call, ServedOperation
from tondo.serving.models.desired import DesiredState, load_state, save_state
from tondo.serving.models.slots import ModelSlots, SlotStatus
from tondo.serving.monitoring.input_counts import InputCounts
from tondo.serving.monitoring.metrics import BatchedMetrics
from tondo.serving.prediction_logs.buffer import CANNOT_WRITE_HINT, BufferedLog, LogCounts
from tondo.serving.predictor import Predictor
from tondo.serving.web.shell import App, PredictionApp

if TYPE_CHECKING:
    from tondo.serving.rpc import RpcServer

Body = bytes | dict[str, Any]
"""A JSON body, as bytes or already parsed."""
Traffic = dict[str, tuple[int, int, dict[int, int]]]
"""Maps each model to its failure count, degraded response count and latency histogram."""
_ERASURE_POLL_INTERVAL_S, _INDEX_POLL_INTERVAL_S, _FRESHNESS_POLL_INTERVAL_S = 0.5, 1.0, 0.5
_ESTIMATED_ROW_BYTES = 128
"""The approximate size of a row as JSON."""

_log = logging.getLogger("tondo.serving")


@dataclass(slots=True)
class Replica:
    """A serving replica: a predictor with its models, log, metrics, and HTTP and gRPC servers.

    The caller that owns the event loop must start the gRPC server. ``door`` is an optional ASGI
    wrapper around ``app``. ``refresh_erasures`` applies pending erasures; its argument is true if
    it must see the very latest. ``refresh_indexes`` loads newer indexes of items. ``changes``
    invalidates its cached features, and ``refresh_freshness`` learns how current the views are.
    """

    predictor: Predictor
    slots: ModelSlots
    app: PredictionApp
    log: BufferedLog
    metrics: BatchedMetrics
    state_file: Path
    rpc: RpcServer | None = None
    door: App | None = None
    inputs: InputCounts = field(default_factory=InputCounts)
    _stop_metrics: threading.Event = field(default_factory=threading.Event)
    refresh_erasures: Callable[[bool], None] | None = field(default=None, kw_only=True)
    refresh_indexes: Callable[[], None] | None = field(default=None, kw_only=True)
    changes: ChangeFeed | None = field(default=None, kw_only=True)
    refresh_freshness: Callable[[], None] | None = field(default=None, kw_only=True)
    stop_functions: Callable[[], None] | None = field(default=None, kw_only=True)
    clear_caches: Callable[[], None] = field(default=lambda: None, kw_only=True)

    @property
    def http(self) -> App:
        """The application that receives HTTP requests."""
        return self.door or self.app

    def start(self) -> None:
        """Starts the logging and metrics threads, and applies the saved desired state."""
        tables.warm_up_arrow()
        self.log.start()
        self._stop_metrics = self.metrics.start()
        if (refresh := self.refresh_erasures) is not None:
            refresh(False)
            self._follow("erasures", lambda: refresh(False), _ERASURE_POLL_INTERVAL_S)
        if self.refresh_indexes is not None:
            self._follow("indexes", self.refresh_indexes, _INDEX_POLL_INTERVAL_S)
        if self.changes is not None:
            self.changes.follow(self._stop_metrics)
        if self.refresh_freshness is not None:
            self._follow("freshness", self.refresh_freshness, _FRESHNESS_POLL_INTERVAL_S)
        self.catch_up()

    def _follow(self, name: str, refresh: Callable[[], None], interval_s: float) -> None:
        arguments = name, refresh, interval_s
        threading.Thread(
            target=self._poll, args=arguments, name=f"tondo:{name}", daemon=True
        ).start()

    def _poll(self, name: str, refresh: Callable[[], None], interval_s: float) -> None:
        is_failing = False
        while not self._stop_metrics.wait(interval_s):
            try:
                refresh()
                is_failing = False
            except Exception as error:
                if not is_failing:
                    _log.error("could not apply the pending %s", name, exc_info=error)
                is_failing = True

    def catch_up(self) -> None:
        """Applies the saved desired state if it is newer than the current state.

        A damaged file is logged and ignored. The replica then waits until it receives a state.
        """
        try:
            state = load_state(self.state_file)
        except DamagedData as error:
            _log.error("could not read the desired state", exc_info=error)
            return
        if state is not None and state.generation > self.slots.desired.generation:
            self.slots.apply(state)

    def set_models(self, desired: DesiredState) -> list[SlotStatus]:
        """Applies a desired state, unless it is outdated, and persists it for restarts."""
        statuses = self.slots.apply(desired)
        save_state(self.state_file, self.slots.desired)
        return statuses

    async def predict(
        self,
        model: str,
        body: Body,
        request_id: str = "",
        explain: bool = False,
        timeout_s: float | None = None,
    ) -> dict[str, object]:
        """Serves an in-cluster prediction request, applying the same rules as HTTP."""

        def respond(predictor: Predictor, call: Call) -> dict[str, object]:
            return predictor.predict(model, _parse_body(body), call.id, explain=explain)

        operation = ServedOperation("handle_predict", respond, is_open=True)
        path, length = f"/v1/models/{quote(model, safe='')}", _estimate_length(body)
        if isinstance(body, bytes) or "k" in body:
            length = self.app.admission.weigh(model, body if isinstance(body, bytes) else b'"k"')
        return await self._handle(operation, path, length, request_id, timeout_s)

    async def features(
        self,
        service: str,
        body: Body,
        request_id: str = "",
        explain: bool = False,
        timeout_s: float | None = None,
    ) -> dict[str, object]:
        """Serves an in-cluster feature request, applying the same rules as HTTP."""

        def respond(predictor: Predictor, call: Call) -> dict[str, object]:
            return predictor.features(service, _parse_body(body), call.id, explain=explain)

        operation = ServedOperation("handle_features", respond, is_open=True)
        path = f"/v1/features/{quote(service, safe='')}"
        return await self._handle(operation, path, _estimate_length(body), request_id, timeout_s)

    async def _handle(
        self,
        operation: ServedOperation,
        path: str,
        length: int,
        request_id: str,
        timeout_s: float | None,
    ) -> dict[str, object]:
        headers = headers_of(length, None if timeout_s is None else int(timeout_s * SECOND))
        call = Call(path, headers, operation=operation, id=str(request_id))
        response: dict[str, object] = await self.app.handler.handle(call)
        return response

    def traffic(self) -> Traffic:
        """Returns per-model traffic statistics since the replica started."""
        degraded_counts, traffic = self.predictor.degraded, self.app.admission.traffic()
        return {
            model: (failure_count, degraded_counts[model], latencies)
            for model, (failure_count, latencies) in traffic.items()
        }

    def flush(self) -> LogCounts:
        """Applies pending erasures, then flushes the prediction log, audit entries and metrics.

        Raises CannotLog if predictions stay in memory, where an erasure would not find them.
        """
        if self.refresh_erasures is not None:
            self.refresh_erasures(True)
        self.metrics.flush()
        counts = self.log.flush()
        self._flush_refusals()
        if self.predictor.reads is not None:
            self.predictor.reads.flush()
        if counts.problem:
            raise CannotLog(
                f"a replica cannot write its prediction log: {counts.problem}", CANNOT_WRITE_HINT
            )
        return counts

    def set_stopping(self, is_stopping: bool) -> None:
        """Starts or stops rejecting new requests.

        Requests in flight are logged before they are answered, so one more ``flush`` is enough.
        """
        self.app.handler.is_stopping = self.log.writes_through = is_stopping

    def close(self) -> None:
        """Stops serving, writes the remaining records and stops the background threads."""
        self.set_stopping(True)
        # The records come first: Serve kills a replica that takes too long to end.
        self.log.close()
        if self.predictor.reads is not None:
            self.predictor.reads.close()
        self._flush_refusals()
        if self.stop_functions is not None:
            self.stop_functions()
        self.slots.close()
        self._stop_metrics.set()

    def _flush_refusals(self) -> None:
        if self.app.handler.refusals is not None:
            self.app.handler.refusals.flush()


def _estimate_length(body: Body) -> int:
    return (
        len(body) if isinstance(body, bytes) else _ESTIMATED_ROW_BYTES * len(body.get("rows", ()))
    )


def _parse_body(body: Body) -> object:
    return parse_json(body) if isinstance(body, bytes) else body


_GC_THRESHOLD = 5_000
"""The number of allocations between garbage collections, a few MiB at most."""
_SWITCH_INTERVAL_S = 0.0001
"""The GIL switch interval, which limits how long worker threads delay the event loop."""


def tune_interpreter() -> None:
    """Freezes existing objects and raises the garbage collection threshold.

    Otherwise the collector would scan these objects every few thousand predictions, which takes a
    fifth of the CPU time. Call this before the first request, because the full collection stops the
    process for up to a third of a second.
    """
    gc.collect()
    gc.freeze()
    gc.set_threshold(_GC_THRESHOLD)
    sys.setswitchinterval(_SWITCH_INTERVAL_S)
