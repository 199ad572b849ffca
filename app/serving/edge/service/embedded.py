"""``tondo.load``: a replica's predictor inside the caller's process."""

from __future__ import annotations

import itertools
import math
import os
import warnings
import weakref
from collections.abc import Collection, Mapping, Sequence
from functools import partial
from pathlib import Path
from secrets import token_hex
from typing import TYPE_CHECKING, Any, Self, cast

from tondo.app.client.arguments import (
    DurationLike,
    TimestampLike,
    format_duration_arg,
    format_durations_arg,
    format_time_arg,
    to_json_row,
)
from tondo.app.errors import BadInput, Usage
from tondo.app.serving.edge.service.model_file import ModelFile
from tondo.app.times import format_time
from tondo.features.durations import FOREVER, parse_duration
from tondo.features.online.memory import MemoryStore
from tondo.features.reading.format import Format
from tondo.features.system.boundary import boundary, wrap_error
from tondo.features.system.clock import Clock, SystemClock
from tondo.serving.models.cache import ModelCache
from tondo.serving.models.desired import DesiredState
from tondo.serving.models.loader import ReplicaLoader
from tondo.serving.models.slots import ModelSlots
from tondo.serving.monitoring.metrics import NullExporter, NullMetrics
from tondo.serving.prediction_logs.buffer import NullPredictionLog
from tondo.serving.predictor import Predictor
from tondo.training.artifacts import part_path

if TYPE_CHECKING:
    from tondo.serving.functions.host import FunctionHost
    from tondo.serving.results import PredictionResponse

DEFAULT_MAX_AGE = "1d"
_CACHE_US = FOREVER // 4
"""The file never changes, so its cells are cached for as long as there is room."""
_ROW_TYPES = frozenset({dict, type(None)})
_PLAIN_TYPES = frozenset({str, int, bool, type(None)})


class LocalModel:
    """A model with its features, loaded from a file. Threads may share it.

    Attributes:
        family: The model's family.
        version: Its version number.
        signer: The public key that signed the file.
        exported_at: When its features were last current, or None if it has none.
    """

    def __init__(self, file: ModelFile, max_age: int, part: str, clock: Clock) -> None:
        if file.features is None and file.views:
            raise file.missing_features_error()
        if part:
            part_path(file.folder / "package", part)
        self.family, self.version, self.signer = file.family, file.version, file.signer
        self.exported_at = format_time(file.exported_at) if file.features else None
        self._file, self._refusal = file, ("", "")
        self._id_prefix, self._request_numbers = token_hex(10), itertools.count()
        store = file.features or MemoryStore()
        self._loader = ReplicaLoader(
            store,
            store,
            clock,
            cache_us=_CACHE_US,
            shared_us=0,
            freshness=file.freshness(max_age),
        )
        self._cache = ModelCache(self._loader.model, FOREVER, clock)
        self._loader.create_function_host = partial(_create_function_host, self._cache)
        self._predictor = Predictor(clock, NullPredictionLog(), NullMetrics(), self._cache)
        self._predictor.may_wait = True
        self._slots = ModelSlots(self._predictor, self._cache, self._loader.service)
        # Threads refer to the parts, but not to this object, so dropping it can stop them.
        self._release = weakref.finalize(
            self, _release, self._loader, self._slots, file, os.getpid()
        )
        model = file.desired_model(file.family, part)
        try:
            loaded_model = self._cache.load(model).result()
            if loaded_model.function_error and (error := loaded_model.function_error()):
                raise error
            self._slots.apply(DesiredState((model,)))
        except BaseException:
            self.close()
            raise
        _open_models.add(self)

    def __repr__(self) -> str:
        features = f", features of {self.exported_at}" if self.exported_at else ""
        return f"<LocalModel {self.family}:{self.version}{features}>"

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def predict(
        self,
        entities: Any = None,
        *,
        request: Any = None,
        at: TimestampLike | None = None,
        k: int | None = None,
        horizons: Sequence[DurationLike] = (),
        explain: bool = False,
    ) -> PredictionResponse:
        """Returns one prediction per row, with the model version and degradation level.

        Args:
            entities: The entity keys, such as ``{"customer_id": "c7"}``, or a frame with a column
                for each key and request field.
            request: The values of the request fields. With a frame, they apply to every row.
            at: The time of the request, if the feature service has ``clock="replay"``.
            k: The number of items to recommend, for a model with candidates. The result then
                has ``items``, best first, and their scores.
            horizons: How far ahead to forecast, such as ``["1d", "7d"]``. The result has a
                prediction for each, and its time in ``forecast_times``.
            explain: Whether to include each feature's value and state.
        """
        try:  # `boundary` would add a tenth to the time
            if type(entities) not in _ROW_TYPES or type(request) not in _ROW_TYPES:
                from tondo.app.client.frame_requests import is_frame
                from tondo.features.reading.column import AmbiguousValue

                if is_frame(entities) or is_frame(request):
                    if horizons:
                        hint = 'Give the frame a column "horizon", and a row for each.'
                        raise Usage("horizons= cannot be used with a frame", hint)
                    if k is not None:
                        hint = "Call predict once for each user, with a dictionary of keys."
                        raise Usage("k= cannot be used with a frame", hint)
                    try:
                        return self._predict_rows(entities, request, at, explain, Format())
                    except AmbiguousValue as error:
                        hint = f"{error.hint} To do so, call predict_frame instead of predict."
                        raise BadInput(error.what, hint) from None
            body: dict[str, Any] = {
                "entities": _to_row("entities", entities),
                "request": _to_row("request", request),
            }
            if at is not None:
                body["at"] = format_time_arg(at)
            if k is not None:
                body |= _to_row("arguments", {"k": k})
            if horizons:
                body["horizons"] = format_durations_arg(horizons)
            return self._predict(body, explain)
        except Exception as error:
            raise wrap_error(error) from error.__cause__

    @boundary
    def predict_frame(
        self,
        frame: Any,
        *,
        request: Any = None,
        at: TimestampLike | None = None,
        times: str = "",
        dates: str = "",
        decimal: str = "",
    ) -> Any:
        """Returns a copy of a pandas, Polars or Arrow frame with the column ``prediction``.

        ``times``, ``dates`` and ``decimal`` are parsing options, and the other arguments are those
        of ``predict``. Degraded features cause a warning. If they are stale, or not those of the
        rows' own times, the frame also gets ``degradation_level`` and ``degradation_reason``.
        """
        from tondo.app.client.frame_requests import collect_frame
        from tondo.app.serving.edge.service.frames import with_predictions

        frame, format = collect_frame(frame), Format(times or None, dates or None, decimal or None)
        response = self._predict_rows(frame, request, at, explain=False, format=format)
        if states := response["degradation"]["features"]:
            examples = ", ".join(f"{name} ({states[name]})" for name in [*states][:3])
            reason = response["degradation"].get("reason", "predict(frame, explain=True) shows all")
            warnings.warn(f"features are degraded, such as {examples}: {reason}", stacklevel=3)
        return with_predictions(frame, response, self._predictor.model(self.family).answer)

    @boundary
    def predict_raw(self, body: Mapping[str, Any], *, explain: bool = False) -> PredictionResponse:
        """Answers a request in the prediction service's format, which can have 10,000 rows.

        Args:
            body: JSON data, such as ``{"rows": [{"entities": {…}, "request": {…}}, …]}``.
            explain: Whether to include each feature's value and state.
        """
        is_other_mapping = type(body) is not dict and isinstance(body, Mapping)
        return self._predict(dict(body) if is_other_mapping else body, explain)

    def describe(self) -> dict[str, Any]:
        """Returns the entity keys and request fields that the model needs, and what it predicts."""
        self._require_open()
        return self._predictor.models()[0]

    def close(self) -> None:
        """Stops any processes of the model's Python code, and removes the unpacked files."""
        self._refusal = f"{self.family} has been closed", "Load the file again."
        self._release()

    def _predict_rows(
        self, entities: Any, request: Any, at: TimestampLike | None, explain: bool, format: Format
    ) -> PredictionResponse:
        from tondo.app.client.frame_requests import (
            FrameReader,
            collect_frames,
            merge_responses,
            split_rows,
        )

        self._require_open()
        model = self._predictor.model(self.family)
        entities, request = collect_frames(entities, request)
        inputs = model.plan.inputs(self._file.time_column, self._predictor.clock.now())
        reader, time = (
            FrameReader(inputs, format),
            {} if at is None else {"at": format_time_arg(at)},
        )
        parts = split_rows(reader.rows(entities, request))
        if responses := [self._predict({"rows": rows, **time}, explain) for rows in parts]:
            response = merge_responses(responses)
            if at is None and (
                reason := reader.other_times_reason(entities, request, "store.predict_rows")
            ):
                response["degradation"] = reader.as_stale(response["degradation"], reason)
            return response
        empty: dict[str, Any] = {"predictions": [], "model": model.version.data()}
        empty |= {"degradation": {"level": 0, "features": {}}, "request_id": ""}
        empty |= {"predicted_classes": []} if model.answer.kind == "classes" else {}
        return cast("PredictionResponse", empty | ({"provenance": []} if explain else {}))

    def _predict(self, body: object, explain: bool) -> PredictionResponse:
        self._require_open()
        request_id = self._id_prefix + next(self._request_numbers).to_bytes(6).hex()
        response = self._predictor.predict(self.family, body, request_id, explain=explain)
        return cast("PredictionResponse", response)

    def _require_open(self) -> None:
        if self._refusal[0]:
            raise Usage(*self._refusal)

    def _adapt_to_fork(self) -> None:
        self._id_prefix = token_hex(10)
        if self._file.has_code:  # its child processes answer only the parent
            self._refusal = (
                f"{self.family} runs Python code, and was loaded before this process was forked",
                "Call tondo.load in each worker process.",
            )


def _create_function_host(cache: ModelCache) -> FunctionHost:
    from tondo.serving.functions.host import FunctionHost

    return FunctionHost(cache.reserve, NullExporter())


def _release(loader: ReplicaLoader, slots: ModelSlots, file: ModelFile, owner_pid: int) -> None:
    if os.getpid() == owner_pid:  # after a fork, the processes are still the parent's
        loader.stop_functions()
        slots.close()
    file.close()


def _adapt_all_to_fork() -> None:
    for model in _open_models:
        model._adapt_to_fork()


_open_models = weakref.WeakSet[LocalModel]()
os.register_at_fork(after_in_child=_adapt_all_to_fork)


@boundary
def load(
    file: str | os.PathLike[str],
    *,
    trust: str | Collection[str] = (),
    max_age: DurationLike = DEFAULT_MAX_AGE,
    part: str = "",
) -> LocalModel:
    """Loads a file from ``tondo models export --features``. It needs no platform or network.

    Args:
        file: The path of the file.
        trust: The signing keys to accept. Without one, the file is only checked to be intact, and
            must not contain Python code.
        max_age: The longest time after its features were last current until they are stale.
        part: The tower of a retrieval model to load: ``query`` or ``item``.
    """
    age_limit = parse_duration(format_duration_arg(max_age) or DEFAULT_MAX_AGE)
    keys: Sequence[str] = [trust] if isinstance(trust, str) else [*trust]
    model_file = ModelFile(Path(file), keys)
    try:
        if model_file.held:
            warnings.warn(f"this version failed its gates: {model_file.held}", stacklevel=3)
        return LocalModel(model_file, age_limit, part, SystemClock())
    except BaseException:
        model_file.close()
        raise


def _to_row(name: str, row: Any) -> dict[str, Any]:
    """Converts a row as ``Store.predict`` does. Plain values take a shortcut."""
    if type(row) is not dict:
        return {} if row is None else to_json_row(name, row)
    for value in row.values():
        kind = type(value)
        if kind is float:
            if value.is_integer() or not math.isfinite(value):
                return to_json_row(name, row)
        elif kind not in _PLAIN_TYPES:
            return to_json_row(name, row)
    return row
