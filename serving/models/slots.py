"""Applies a desired state to a replica without downtime.

A new version is loaded and verified before it replaces the old version. If that fails, the old
version keeps serving and the status reports the error.

New models are loaded in tier order until the memory budget is used up; the rest load on demand. The
previous version stays in memory if there is room, so rollbacks are immediate.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import Any

import orjson

from tondo.features.errors import is_transient
from tondo.serving.arms.split import CURRENT_ARM, SHADOW, Split, strip_arm_suffix
from tondo.serving.arms.trial import ActiveSplit, ShadowWorker
from tondo.serving.capacity.dedicated_replicas import SHARED_PLACEMENT, ReplicaPlacement
from tondo.serving.inputs.policy import index_by_model
from tondo.serving.models.cache import ModelCache, format_error_reason
from tondo.serving.models.desired import DesiredModel, DesiredState, estimated_bytes
from tondo.serving.models.model import LoadedModel
from tondo.serving.predictor import Loaded, OnlineFeatures, Predictor

ServiceLoader = Callable[[dict[str, Any]], OnlineFeatures]

PINNED_TIER = 1

_log = logging.getLogger("tondo.serving")


@dataclass(frozen=True, slots=True)
class SlotStatus:
    """A model's desired and serving versions, and the reason for any difference.

    If ``loaded`` is false, the model is loaded on demand. ``evidence`` contains per-arm statistics
    during a traffic split. ``generation`` identifies the applied desired state. ``transient`` is
    true if the failure was a timeout or an outage.
    """

    name: str
    wanted: int
    serving: int | None
    digest: str
    previous: int | None
    ready: bool
    reason: str = ""
    loaded: bool = True
    evidence: Mapping[str, Any] = field(default_factory=dict)
    generation: int = 0
    transient: bool = False

    @property
    def needs_retry(self) -> bool:
        """Whether loading failed temporarily, or left the model with no serving version."""
        has_no_version = not self.ready and self.serving in (None, self.wanted)
        return self.transient or has_no_version

    def data(self) -> dict[str, object]:
        """Converts the status to JSON data."""
        return asdict(self)


@dataclass(frozen=True, slots=True)
class _Slot:
    current: DesiredModel | None = None
    previous: DesiredModel | None = None
    reason: str = ""
    transient: bool = False


class ModelSlots:
    """Applies desired states to a predictor. Methods block, so call them off the event loop.

    ``cache`` is the predictor's model cache. ``foresee`` is called for each lazily loaded model,
    and can import its libraries in advance. Models assigned to another replica group (see
    ``place``) are loaded only if this replica receives a request for them.
    """

    def __init__(
        self,
        predictor: Predictor,
        cache: ModelCache,
        load_service: ServiceLoader,
        foresee: Callable[[DesiredModel], None] = lambda model: None,
        place: ReplicaPlacement = SHARED_PLACEMENT,
    ) -> None:
        self._predictor = predictor
        self._cache = cache
        self._load_service = load_service
        self._preload_runtime = foresee
        self._placement = place
        self._apply_lock = threading.Lock()
        self._retry_lock = threading.Lock()
        self._desired_state = DesiredState(generation=-1)
        self._slots: Mapping[str, _Slot] = {}
        self._services: Mapping[bytes, OnlineFeatures] = {}
        self._shadow_worker = ShadowWorker()

    @property
    def desired(self) -> DesiredState:
        """The latest desired state that this replica has received."""
        return self._desired_state

    @property
    def cache(self) -> ModelCache:
        """The cache that holds the loaded models."""
        return self._cache

    def apply(self, desired: DesiredState) -> list[SlotStatus]:
        """Applies a desired state, unless it is outdated, and returns the model statuses."""
        with self._apply_lock:
            if desired.generation >= self._desired_state.generation:
                slots = self._next_slots([with_memory_estimate(model) for model in desired.models])
                self._predictor.swap(
                    self._build_state(slots, desired), index_by_model(desired.policies)
                )
                self._prune_cache(slots)
                self._slots, self._desired_state = slots, desired
            return self._statuses()

    def status(self) -> list[SlotStatus]:
        """Returns each model's status, and retries failed loads in the background.

        Nothing else would retry them, because the control loop does not send the same state twice.
        """
        statuses = self._statuses()
        if any(map(self._should_retry, statuses)) and not self._retry_lock.locked():
            threading.Thread(target=self.retry_loads, name="tondo:reload", daemon=True).start()
        return statuses

    def retry_loads(self) -> None:
        """Retries failed model loads, and serves the models that succeed.

        The cache applies backoff. A retry does not block new desired states.
        """
        with self._retry_lock:
            failed_models = {
                status.name for status in self._statuses() if self._should_retry(status)
            }
            has_loaded = False
            for model in (
                model for model in self._desired_state.models if model.name in failed_models
            ):
                try:
                    self._cache.load(with_memory_estimate(model)).result()
                    has_loaded = True
                except Exception as error:
                    _log.debug("model not reloaded: %s", error, extra={"model": model.name})
            if has_loaded:
                self.apply(self._desired_state)

    def _should_retry(self, status: SlotStatus) -> bool:
        """Whether loading again may help, which it does not if only the GPU was refused."""
        if not status.needs_retry:
            return False
        current_model = self._slots.get(status.name, _Slot()).current
        model = None if current_model is None else self._cache.peek(current_model.key)
        if status.serving == status.wanted and _function_error(model) is not None:
            return False  # the function is retried by itself
        return model is None or status.reason != model.gpu_refusal

    def _statuses(self) -> list[SlotStatus]:
        return [
            self._slot_status(model, self._slots[model.name])
            for model in self._desired_state.models
        ]

    def close(self) -> None:
        """Stops loading models."""
        self._cache.close()

    def _next_slots(self, models: Sequence[DesiredModel]) -> dict[str, _Slot]:
        self._prune_cache(self._slots, models)
        models_by_tier = sorted(models, key=lambda model: model.tier)
        slots = {
            m.name: self._advance_slot(self._slots.get(m.name, _Slot()), m) for m in models_by_tier
        }
        return {model.name: slots[model.name] for model in models}

    def _advance_slot(self, slot: _Slot, desired_model: DesiredModel) -> _Slot:
        if not self._placement.serves_model(desired_model.name, desired_model.tier):
            return _Slot(desired_model)
        old_version = slot.current
        is_same_version = old_version is not None and old_version.key == desired_model.key
        # A model that has moved to tier 1 must be loaded before the first request for it.
        if is_same_version and (
            desired_model.tier != PINNED_TIER or self._cache.peek(desired_model.key) is not None
        ):
            return _Slot(desired_model, slot.previous)
        is_optional = desired_model.tier != PINNED_TIER and desired_model.arm in (
            CURRENT_ARM,
            SHADOW,
        )
        if old_version is None and is_optional and not self._cache.fits(desired_model):
            self._preload_runtime(desired_model)
            return _Slot(desired_model)
        try:
            model = self._cache.load(desired_model).result()
        except Exception as error:
            _log.error("model refused", exc_info=error, extra={"model": desired_model.name})
            return replace(slot, reason=format_error_reason(error), transient=is_transient(error))
        if model.gpu_refusal and old_version is not None and not is_same_version:
            return replace(slot, reason=model.gpu_refusal, transient=False)
        failure = _function_error(model)
        if failure is not None and old_version is not None and not is_same_version:
            reason = format_error_reason(failure)
            return replace(slot, reason=reason, transient=is_transient(failure))
        return _Slot(desired_model, slot.previous if is_same_version else old_version)

    def _prune_cache(
        self, slots: Mapping[str, _Slot], incoming_models: Sequence[DesiredModel] = ()
    ) -> None:
        """Evicts unneeded models, and pins tier 1 models and versions in a traffic split."""
        current_models = [slot.current for slot in slots.values() if slot.current is not None]
        previous_models = [slot.previous for slot in slots.values() if slot.previous is not None]
        local_models = [
            model
            for model in (*current_models, *incoming_models)
            if self._placement.serves_model(model.name, model.tier)
        ]
        split_models = {
            strip_arm_suffix(m.name) for m in local_models if m.arm not in (CURRENT_ARM, SHADOW)
        }
        pinned_keys = {
            m.key
            for m in local_models
            if m.tier == PINNED_TIER or strip_arm_suffix(m.name) in split_models
        }
        self._cache.keep(
            {model.key for model in (*current_models, *previous_models, *incoming_models)},
            pinned_keys,
        )

    def _build_state(self, slots: Mapping[str, _Slot], desired_state: DesiredState) -> Loaded:
        models = {name: slot.current for name, slot in slots.items() if slot.current is not None}
        cached_models = (self._cache.peek(model.key) for model in models.values())
        services = {
            m.plan.service: OnlineFeatures(m.plan, m.reader) for m in cached_models if m is not None
        }
        # Every state has all services, and few of them change.
        plans = {orjson.dumps(data): data for data in desired_state.services}
        self._services = {
            text: self._services.get(text) or self._load_service(data)
            for text, data in plans.items()
        }
        # The current definition replaces that of a model which happens to be in memory.
        services |= {service.plan.service: service for service in self._services.values()}
        current_names = {model.name for model in desired_state.models if model.arm == CURRENT_ARM}
        failed_models = frozenset(current_names - models.keys())
        return Loaded(
            models, services, failed_models, self._build_trials(desired_state.splits, models)
        )

    def _build_trials(
        self, splits: Collection[Split], models: Collection[str]
    ) -> dict[str, ActiveSplit]:
        """Returns a trial for each split, reusing the trials of unchanged splits."""
        trials = self._predictor.loaded.trials
        unchanged_trials = {name: trial for name, trial in trials.items() if trial.split in splits}
        self._shadow_worker.count = max(sum(split.shadowed for split in splits), 1)
        now, load = self._predictor.clock.now(), self._cache.load
        return {
            split.model: unchanged_trials.get(split.model)
            or ActiveSplit(split, self._shadow_worker, load, now)
            for split in splits
            if split.model in models
        }

    def _slot_status(self, desired_model: DesiredModel, slot: _Slot) -> SlotStatus:
        current_model, previous_model = slot.current, slot.previous
        failure = None if current_model is None else self._cache.failure(current_model.key)
        model = None if current_model is None else self._cache.peek(current_model.key)
        if not slot.reason:
            failure = failure or _function_error(model)
        warning = "" if model is None else model.gpu_refusal or model.trouble()
        return SlotStatus(
            name=desired_model.name,
            wanted=desired_model.version,
            serving=current_model.version if current_model else None,
            digest=current_model.digest if current_model else "",
            previous=previous_model.version if previous_model else None,
            ready=current_model is not None
            and current_model.digest == desired_model.digest
            and failure is None
            and not (model and model.gpu_refusal),
            reason=slot.reason or warning if failure is None else format_error_reason(failure),
            loaded=model is not None,
            evidence=self._predictor.evidence(desired_model.name),
            generation=self._desired_state.generation,
            transient=slot.transient if failure is None else is_transient(failure),
        )


def _function_error(model: LoadedModel | None) -> Exception | None:
    return None if model is None or model.function_error is None else model.function_error()


def with_memory_estimate(model: DesiredModel) -> DesiredModel:
    """Fills in a model's memory usage from its package size, if it was not measured."""
    if model.bytes:
        return model
    files = Path(model.path).rglob("*") if model.path else ()
    size = sum(file.stat().st_size for file in files if file.is_file())
    return replace(model, bytes=estimated_bytes(size))
