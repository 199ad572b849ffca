"""Loads the context needed to analyze an experiment."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass

import numpy as np
import numpy.typing as npt

from tondo.app.catalog.experiment_status import ExperimentState, current_experiment_state
from tondo.app.catalog.served_models import deployment_of
from tondo.app.catalog.specs import LOG_METRICS, ExperimentSpec, MetricSpec
from tondo.app.data.features import check_derived_table, check_table_is_whole
from tondo.app.errors import BadInput, NotFound
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.monitoring.quality import load_live_model, logged_services
from tondo.app.serving.experiments.policy.arms import arm_labels
from tondo.app.serving.experiments.service.exposures import (
    Exposures,
    build_exposures,
    paired_shadow_rows,
    unit_types,
)
from tondo.app.serving.experiments.service.measures import RECOMMENDATION, resolve_metric_name
from tondo.features.definitions.library import resolve
from tondo.features.definitions.plan import ServicePlan
from tondo.features.offline.lake import Condition, Lake
from tondo.serving.prediction_logs.buffer import table_name
from tondo.serving.prediction_logs.lake_tables import prediction_tables
from tondo.training.canvas import CanvasModel
from tondo.training.comparison.sequential import Floats, Ints
from tondo.training.definition.metrics import is_higher_better
from tondo.training.package import load_package
from tondo.training.package.answer import EMBEDDING

_LOG_COLUMNS = (
    *("request_id", "row", "version", "arm", "at", "entities", "request", "prediction"),
    *("latency_us", "degradation"),
)


@dataclass(frozen=True, slots=True)
class ExperimentStudy:
    """An experiment with its model's feature plan, its history, and the analysis cutoff ``now``.

    Timestamps are in UTC µs. ``model`` is loaded only if a metric requires it. ``services``
    are the feature services under which its versions log their predictions. ``item`` is the key
    that a recommender fills in; it does not identify a unit.
    """

    name: str
    spec: ExperimentSpec
    family: str
    plan: ServicePlan
    course: ExperimentState
    now: int
    services: tuple[str, ...]
    model: CanvasModel | None = None
    item: str = ""

    @property
    def control(self) -> str:
        """The name of the control arm."""
        return self.spec.arms[0].name

    @property
    def treatment_arms(self) -> tuple[str, ...]:
        """The names of the treatment arms."""
        return tuple(arm.name for arm in self.spec.arms[1:])

    @property
    def types(self) -> Mapping[str, str]:
        """The columns that identify a unit, with their types."""
        types = unit_types(self.spec.by, self.plan)
        return {name: dtype for name, dtype in types.items() if name != self.item} or types

    def traffic_fractions_at(self, exposure_times: Ints) -> Floats:
        """Returns each arm's traffic fraction at the time of each unit's first exposure."""
        times, fractions = zip(*self.course.split_history(self.spec), strict=True)
        index = np.searchsorted(np.array(times), exposure_times, side="right") - 1
        return np.array(fractions)[np.maximum(index, 0)]

    def has_stable_split(self, start_times: Ints, end_times: Ints) -> npt.NDArray[np.bool_]:
        """Returns a mask of the intervals during which the traffic split did not change."""
        change_times = np.array([time for time, _ in self.course.adapted])
        prior_changes = np.searchsorted(change_times, start_times, side="right")
        return np.asarray(prior_changes == np.searchsorted(change_times, end_times))

    def read_exposures(self, lake: Lake) -> Exposures:
        """Reads the exposures from the prediction log. Raises NotFound if there are none yet."""
        arms, end_times = (
            arm_labels(self.name, self.spec),
            (self.spec.stop, self.course.ended, self.now),
        )
        filters = [
            Condition("at", ">=", max(self.spec.start or 0, self.course.began)),
            Condition("at", "<", min(end for end in end_times if end)),
            Condition("service", "in", self.services),
            Condition("arm", "in", arms),
        ]
        tables = prediction_tables(lake, table_name(self.family))
        scans = (lake.scan(table, columns=_LOG_COLUMNS, where=filters) for table in tables)
        logs = [log for log in scans if log.num_rows]
        if self.spec.shadow:
            logs = paired_shadow_rows(logs, self.course.versions[1].version)
        if not logs:
            raise _no_predictions_error(self.name)
        return build_exposures(logs, arms, self.types, self.plan, bool(self.course.adapted))


def load_study(platform: MetadataAndLake, name: str, until: int | None) -> ExperimentStudy:
    """Loads an experiment for analysis, with ``until`` (default: now) as the cutoff.

    Raises NotFound if the experiment has not started or its model no longer exists.
    """
    with platform.catalog() as catalog:
        experiment = catalog.get("Experiment", name)
        spec, state = (
            ExperimentSpec.model_validate(experiment.resource.spec),
            current_experiment_state(experiment),
        )
        deployment = deployment_of(spec.model, catalog)[1]
        service = catalog.get("ModelFamily", deployment.family).resource.spec["service"]
    if not state.began:
        raise _no_predictions_error(name)
    library, now = platform.library(), platform.clock.now()
    for table in filter(None, (metric.table for metric in spec.metrics)):
        check_derived_table(platform, table)
        check_table_is_whole(
            platform, table, "Derive a table from that source, and name it instead."
        )
    time_columns = {source.table: source.event_time for source in library.sources()}
    needs_model = any(
        not metric.table and metric.name not in LOG_METRICS for metric in spec.metrics
    )
    model = load_live_model(platform, deployment.family) if needs_model else None
    kind = EMBEDDING if deployment.part else model.answer_kind if model else ""
    kind = RECOMMENDATION if model and model.candidates else kind
    metrics = tuple(_fill_defaults(metric, time_columns, kind) for metric in spec.metrics)
    if deployment.part:  # a part's feature plan is stored only in its package
        digest = state.versions[0].digest
        plan = load_package(platform.artifacts().path(digest), digest).plan
    else:
        plan = resolve(library, service)
    return ExperimentStudy(
        name,
        spec.model_copy(update={"metrics": metrics}),
        deployment.family,
        plan,
        state,
        now if until is None else min(until, now),
        (plan.name,)
        if deployment.part
        else logged_services(platform, deployment.family, plan.name),
        model,
        _recommended_item(platform, deployment.family, state),
    )


def _recommended_item(platform: MetadataStores, family: str, state: ExperimentState) -> str:
    with platform.gallery() as gallery, suppress(NotFound):
        for control in state.versions[:1]:
            return gallery.get(family, control.version).inputs.get("item", "")
    return ""


def _no_predictions_error(name: str) -> NotFound:
    return NotFound(
        f"no predictions have been logged for Experiment/{name} yet",
        f"Check that it is running: tondo why Experiment/{name}",
    )


def _fill_defaults(metric: MetricSpec, time_columns: Mapping[str, str], kind: str) -> MetricSpec:
    """Fills in the time column for table metrics, and the direction for all other metrics.

    ``kind`` is the model's output kind.
    """
    if metric.is_label:
        if kind not in ("probability", "value", "quantiles"):
            raise BadInput(
                f"metric label needs one number per unit, which a model of kind {kind!r} lacks",
                "Use a metric with a table instead.",
            )
        return metric
    if not metric.table:
        name = metric.name if metric.name in LOG_METRICS else resolve_metric_name(metric, kind)
        return metric.model_copy(update={"better": "higher" if is_higher_better(name) else "lower"})
    if metric.time:
        return metric
    if metric.table not in time_columns:
        raise BadInput(
            f"cannot infer the time column for table {metric.table}: no source defines it",
            f"Set 'time' in the metric {metric.name!r}.",
        )
    return metric.model_copy(update={"time": time_columns[metric.table]})
