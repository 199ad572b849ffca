"""Loads model packages and feature services, and connects them to their features."""

from __future__ import annotations

import threading
import weakref
from collections import Counter
from collections.abc import Callable
from dataclasses import KW_ONLY, dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from tondo.features.definitions.plan import ServicePlan
from tondo.features.online.blocks import BlockReader
from tondo.features.online.grid_reader import GridReader
from tondo.features.online.reader import FeatureReader
from tondo.features.online.reads.cache import CacheBudget
from tondo.features.online.reads.erasure_mask import ErasureMask
from tondo.features.online.reads.invalidation import ChangeFeed
from tondo.features.online.reads.staleness import FreshnessCheck, LatestFreshness
from tondo.features.online.store import OnlineReads
from tondo.features.system.clock import Clock
from tondo.serving.arms.split import strip_arm_suffix
from tondo.serving.inputs.plan import RequestShape, request_shape
from tondo.serving.models.batch_profile import with_batching
from tondo.serving.models.desired import DesiredModel
from tondo.serving.models.indexes import NodeIndexes
from tondo.serving.models.model import (
    LoadedModel,
    RespondingVersion,
    no_op_monitor,
)
from tondo.serving.monitoring.input_counts import (
    InputCounts,
    InputObserver,
    select_monitored_columns,
)
from tondo.serving.predictor import OnlineFeatures
from tondo.serving.recommending.pairs import PairLayout
from tondo.serving.recommending.recommender import (
    Recommender,
    pair_shape,
    query_plan,
    recommendation_shape,
)
from tondo.serving.recommending.shared_reads import SharedReads
from tondo.training.package import Package, load_package
from tondo.training.package.candidates.plan import CandidatePlan
from tondo.training.package.candidates.vectors import Encoder
from tondo.training.package.columns import category_codes, matrix_dtype, narrowed, text_encoders
from tondo.training.package.devices import CPU, GPU, GpuRefused
from tondo.training.package.input_checks import conversions_by_input
from tondo.training.package.manifest import parse_stored_plan
from tondo.training.package.map_inputs import client_input_names
from tondo.training.package.own_code.values import column_kinds, drift_encoder

if TYPE_CHECKING:
    from tondo.serving.functions.host import FunctionHost
    from tondo.serving.functions.reader import FunctionReader

_TREE_RUNTIMES = ("lightgbm", "trees", "xgboost")
_MAX_PLANS = 1_024
"""Number of compiled plans at which the cache is cleared."""


def shared_package_path(model: DesiredModel) -> Path:
    """Returns a model package's path on the shared disk."""
    return Path(model.path)


@dataclass(slots=True, eq=False)
class ReplicaLoader:
    """Loads a replica's models and feature services, which share the cached reader ``reads``.

    Its watermarks can be up to ``shared_us`` old, so a service with a tighter staleness limit or a
    shorter streaming window reads ``store`` directly. ``changes`` invalidates cached features, and
    may be omitted if the store never changes. ``inputs`` tracks model inputs and outputs,
    ``tiers`` counts reads per cache tier, and ``locate`` returns a model's package path.
    ``gpu_model`` is the model that this replica's GPU is reserved for, if any.
    ``create_function_host`` is called for the first feature with a Python function. Unless
    ``warms_services`` is set, a feature service's functions start with its first request.
    ``freshness`` tells when values must be reported as stale.
    ``indexes`` has the indexes of items; by default, they are private to this loader.
    """

    store: OnlineReads
    reads: OnlineReads
    clock: Clock
    _: KW_ONLY
    cache_us: int
    shared_us: int
    changes: ChangeFeed | None = None
    cache_budget: CacheBudget = field(default_factory=CacheBudget)
    outage: OnlineReads | None = None
    inputs: InputCounts | None = None
    tiers: Counter[str] = field(default_factory=Counter)
    locate: Callable[[DesiredModel], Path] = shared_package_path
    gpu_model: str = ""
    batch_ms: float = 0
    create_function_host: Callable[[], FunctionHost] | None = None
    warms_services: bool = True
    freshness: LatestFreshness | None = None
    indexes: NodeIndexes | None = None
    _function_host: FunctionHost | None = None
    _shapes: dict[int, tuple[ServicePlan, RequestShape]] = field(default_factory=dict)
    _readers: weakref.WeakValueDictionary[int, FeatureReader] = field(
        default_factory=weakref.WeakValueDictionary
    )
    _lock: threading.Lock = field(default_factory=threading.Lock)
    _mask: ErasureMask = field(default_factory=dict)
    _generation: int = 0
    _all_readers: weakref.WeakSet[FeatureReader] = field(default_factory=weakref.WeakSet)
    _query_readers: weakref.WeakSet[FeatureReader] = field(default_factory=weakref.WeakSet)

    def set_mask(self, mask: ErasureMask) -> None:
        """Sets what all current and future readers hide for erasures."""
        with self._lock:
            self._mask, self._generation = mask, self._generation + 1
            for reader in self._all_readers:
                self._apply_mask(reader)

    def _apply_mask(self, reader: FeatureReader) -> None:
        mask = self._mask
        if reader in self._query_readers:
            # Lists with an erased item stay usable: nobody sees them, and the catalog drops it.
            mask = {view: replace(each, in_values=()) for view, each in mask.items()}
        reader.set_mask(mask)

    def clear_caches(self) -> None:
        """Makes all readers forget their cached features."""
        with self._lock:
            self._generation += 1
            for reader in self._all_readers:
                reader.clear_cache()

    def model(self, desired: DesiredModel) -> LoadedModel:
        """Loads, verifies and warms up a model. Raises NotFound or DamagedData."""
        package = load_package(self.locate(desired), desired.digest)
        device = GPU if strip_arm_suffix(desired.name) == self.gpu_model else CPU
        try:
            runtime, gpu_refusal = package.open_runtime(device), ""
        except GpuRefused as error:
            # The refusal stops a rollout. A version that already has traffic must keep responding.
            runtime, gpu_refusal, device = package.open_runtime(), str(error), CPU
        sample = package.warm(runtime)
        shape, reader = self._get_online_features(package.plan)
        manifest = package.manifest
        loaded_model = LoadedModel(
            RespondingVersion(manifest.family, desired.version, answers=manifest.answer.dtype),
            desired.digest,
            shape,
            reader,
            package.prepare,
            with_batching(package, runtime, sample, self.batch_ms, device),
            client_input_names(manifest.columns),
            manifest.answer,
            category_codes(manifest.columns),
            text_encoders(manifest.columns),
            self._create_observer(package),
            prepare_many=package.prepare_many,
            kinds=column_kinds(package.plan, manifest.columns) if package.has_own_code else {},
            trouble=runtime.health_warning,
            check=partial(runtime.check, sample),
            shares_calls=manifest.parity.served in _TREE_RUNTIMES,
            calls_functions=bool(reader.functions),
            checks_scores=True,
            conversions=conversions_by_input(manifest.columns),
            gpu_refusal=gpu_refusal,
            dtype=matrix_dtype(manifest.columns),
        )
        if functions := self._with_functions(reader, f"ModelFamily/{manifest.family}"):
            loaded_model = _load_functions(replace(loaded_model, reader=functions), functions)
        if checked := self._with_check(package.plan, loaded_model.reader, desired.digest):
            loaded_model = replace(loaded_model, reader=checked)
        if manifest.candidates is None:
            return loaded_model
        return self._with_recommender(loaded_model, package, manifest.candidates)

    def _create_observer(self, package: Package) -> InputObserver:
        if self.inputs is None:
            return no_op_monitor
        manifest = package.manifest
        columns = select_monitored_columns(manifest.columns, package.baseline(), manifest.answer)
        record_inputs = self.inputs.create_observer(package.digest, columns)
        if matrix_dtype(manifest.columns) == "float64":
            return lambda values, scores: record_inputs(narrowed(values.astype(float)), scores)
        if not package.has_own_code:
            return record_inputs
        encode = drift_encoder(package.plan, manifest.columns)
        return lambda values, scores: record_inputs(encode(values), scores)

    def _with_recommender(
        self, model: LoadedModel, package: Package, plan: CandidatePlan
    ) -> LoadedModel:
        layout, readers = PairLayout(plan, package.plan), list[BlockReader]()
        plans = query_plan(plan), layout.plan
        for service, reader in zip(plans, self._candidate_readers(*plans), strict=True):
            if functions := self._with_functions(reader, f"ModelFamily/{model.version.family}"):
                model = _load_functions(model, functions)
            checked = self._with_check(service, functions or reader, model.digest)
            readers.append(checked or functions or reader)
        index = None
        if plan.nearest:
            with self._lock:
                indexes = self.indexes = self.indexes or NodeIndexes(self.store)
            index = indexes.open(plan)
            model = _with_warning(model, index.problem)
        recommender = Recommender(
            plan=plan,
            shape=recommendation_shape(plan),
            layout=layout,
            query_reader=readers[0],
            pair_reader=readers[1],
            watch=model.watch,
            encoder=Encoder(plan.nearest, "query", package.towers) if plan.nearest else None,
            index=index.get if index else None,
        )
        model = replace(model, plan=pair_shape(model.plan, plan.item))
        # Pairs that a client chose are unlike the candidates that the drift baseline describes.
        return replace(model, recommender=recommender, watch=no_op_monitor)

    def _candidate_readers(self, query: ServicePlan, pairs: ServicePlan) -> list[FeatureReader]:
        readers = [self._create_reader(plan, shares_reads=True) for plan in (query, pairs)]
        with self._lock:
            self._query_readers.add(readers[0])
            self._all_readers.update(readers)
            for reader in readers:
                self._apply_mask(reader)
        return readers

    def service(self, data: dict[str, Any]) -> OnlineFeatures:
        """Builds a feature service from its serialized plan."""
        shape, reader = self._get_online_features(plan := parse_stored_plan(data))
        functions = self._with_functions(reader, f"FeatureService/{shape.service}")
        if functions and self.warms_services:
            functions.start()  # without waiting, so that a slow install delays no rollout
        checked = self._with_check(plan, functions or reader)
        return OnlineFeatures(shape, checked or functions or reader)

    def flush_function_metrics(self) -> None:
        """Exports the metrics of Python functions, if there are any."""
        if self._function_host is not None:
            self._function_host.flush_metrics()

    def stop_functions(self) -> None:
        """Stops the processes of all Python functions."""
        if self._function_host is not None:
            self._function_host.close()

    def _with_functions(self, reader: FeatureReader, resource: str) -> FunctionReader | None:
        """Connects a reader to the function processes. Returns None if it needs none."""
        if not reader.functions or self.create_function_host is None:
            return None
        from tondo.serving.functions.reader import FunctionReader

        with self._lock:
            self._function_host = self._function_host or self.create_function_host()
        return FunctionReader(reader, self._function_host, resource, lambda: bool(self._mask))

    def _with_check(
        self, plan: ServicePlan, reader: BlockReader, digest: str = ""
    ) -> FreshnessCheck | None:
        """Makes a reader report stale values. Returns None if there can be none."""
        if self.freshness is None or not plan.views:
            return None
        return FreshnessCheck(plan, reader, self.freshness, self.clock, digest)

    def _get_online_features(self, plan: ServicePlan) -> tuple[RequestShape, FeatureReader]:
        """Returns the cached request shape and feature reader for a service plan.

        Plans are interned, so the cache is keyed by identity. Readers are weakly referenced because
        a reader's cache can use more memory than a model.
        """
        plan_id = id(plan)
        with self._lock:
            if plan_id not in self._shapes:
                if len(self._shapes) >= _MAX_PLANS:
                    self._shapes.clear()
                    self._readers.clear()
                self._shapes[plan_id] = plan, request_shape(plan)
            reader = self._readers.get(plan_id)
            if reader is None:
                reader = self._readers[plan_id] = self._create_reader(plan)
                reader.set_mask(self._mask)
                self._all_readers.add(reader)
            return self._shapes[plan_id][1], reader

    def _create_reader(self, plan: ServicePlan, *, shares_reads: bool = False) -> FeatureReader:
        needs_fresh_values = plan.max_staleness is not None and plan.max_staleness < self.shared_us
        has_short_window = any(
            aggregation.lookback and aggregation.lookback <= self.shared_us
            for view_plan in plan.views
            if view_plan.view.source.stream is not None  # events may come at any time
            for aggregation in view_plan.aggregations.values()
        )
        online_reads = self.store if needs_fresh_values or has_short_window else self.reads
        if shares_reads:
            online_reads = SharedReads(online_reads, lambda: self._generation)
        create: Callable[..., FeatureReader] = GridReader if plan.grid else FeatureReader
        return create(
            plan,
            online_reads,
            cache_us=self.cache_us,
            clock=self.clock,
            snapshot=self.outage,
            tiers=self.tiers,
            budget=self.cache_budget,
            changes=self.changes,
            is_checked=self.freshness is not None and self.freshness.knows_sources,
            freshness=self.freshness,
        )


def _load_functions(model: LoadedModel, functions: FunctionReader) -> LoadedModel:
    """Waits for a reader's functions, and makes the model report their problems too."""
    functions.load()
    other_error = model.function_error or (lambda: None)
    model = replace(model, function_error=lambda: other_error() or functions.load_error())
    return _with_warning(model, functions.health_warning)


def _with_warning(model: LoadedModel, warning: Callable[[], str]) -> LoadedModel:
    other_warning = model.trouble
    return replace(model, trouble=lambda: "; ".join(filter(None, (other_warning(), warning()))))
