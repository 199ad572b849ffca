"""Compares a new version's live inputs with its training data before the rollout.

Live inputs are recent requests joined with the current online features. Columns that have also
drifted for the current version are ignored, since the data changed after both versions were
trained. Columns that depend on the request time or on a recommender's item are skipped.

All features are read at the same time, so repeated requests for an entity yield identical values.
Kish's effective sample size corrects for this: a thousand requests for one customer count as a
single row.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

import numpy as np
import pyarrow as pa

from tondo.app.data.features import load_version_package, spine_from_log
from tondo.app.installation.compose import Platform
from tondo.app.monitoring.quality import item_outputs, one_row_per_list, sample_predictions
from tondo.features.definitions.plan import ServicePlan
from tondo.features.durations import DAY
from tondo.features.language.derivation import time_dependent_features
from tondo.features.language.expressions import uses_query_time
from tondo.features.online.grid_reader import GridReader
from tondo.features.online.reader import FeatureReader
from tondo.features.system.clock import Clock
from tondo.features.values.dtypes import to_arrow
from tondo.serving.monitoring.drift import DriftPolicy, FeatureDrift, Histogram, check
from tondo.serving.monitoring.input_counts import reference_histogram
from tondo.training.package import Package
from tondo.training.package.baseline import values_for_binning
from tondo.training.package.columns import string_output_categories
from tondo.training.package.map_inputs import with_maps_as_lists

if TYPE_CHECKING:
    from tondo.features.offline.tables.maintenance import MaintainedLake
    from tondo.features.online.store import OnlineStore


_REQUEST_WINDOW = 7 * DAY
_MAX_ROWS = 2_000
_MAX_LISTED_INPUTS = 3
_DRIFT_POLICY = DriftPolicy(outside_floor=0.05)
"""A more lenient policy than for alerts, because counters naturally outgrow their range."""
_LOG_COLUMNS = ["at", "entities", "request", "version"]


def describe_input_drift(platform: Platform, package: Package) -> str:
    """Describes the live inputs that differ from a new version's training data.

    Returns "" if none differ, too few requests are logged, or the online store is not responding.
    """
    family = package.manifest.family
    requests = None if package.parts else _recent_requests(platform.lake(), platform.clock, package)
    if requests is None:
        return ""
    online_store = platform.online()
    drifted_inputs = _find_drift(online_store, platform.clock, package, requests)
    if drifted_inputs:
        with platform.gallery() as gallery:
            version = family, requests.column("version")[0].as_py()
            current_package = load_version_package(platform.artifacts(), gallery, version)
        existing_drift = (
            ()
            if current_package is None
            else _find_drift(online_store, platform.clock, current_package, requests)
        )
        names = {column.feature for column in existing_drift}
        drifted_inputs = [column for column in drifted_inputs if column.feature not in names]
        if current_package is not None and not any(
            bins.limits for bins in current_package.baseline().features.values()
        ):
            # Older packages store no value ranges, so ignore drift that is only out of range.
            drifted_inputs = [
                column for column in drifted_inputs if column.has_shifted or column.has_texts
            ]
    text = ", ".join(_describe_drift(column) for column in drifted_inputs[:_MAX_LISTED_INPUTS])
    return (
        f"{text} and {len(drifted_inputs) - _MAX_LISTED_INPUTS} others"
        if len(drifted_inputs) > _MAX_LISTED_INPUTS
        else text
    )


def _recent_requests(lake: MaintainedLake, clock: Clock, package: Package) -> pa.Table | None:
    """Returns a sample of the last week's requests, newest first."""
    now, family = clock.now(), package.manifest.family
    window = now - _REQUEST_WINDOW, now + 1
    sample = sample_predictions(lake, family, _LOG_COLUMNS, window, one_row_per_list(package))
    if sample is None or not sample.total:
        return None
    rows = sample.rows.sort_by([("at", "descending")])
    return rows.take(np.linspace(0, rows.num_rows - 1, min(rows.num_rows, _MAX_ROWS)).astype(int))


def _find_drift(
    online_store: OnlineStore, clock: Clock, package: Package, requests: pa.Table
) -> list[FeatureDrift]:
    """Returns the package's inputs that differ significantly from its training data."""
    plan, spine = package.plan, spine_from_log(requests, package.plan)
    rows = _read_online_features(online_store, clock, plan, spine)
    if rows is None:
        return []
    rows = with_maps_as_lists(plan, package.manifest.columns, rows)
    text_columns, skipped_columns = (
        string_output_categories(package.manifest.columns),
        _time_dependent_outputs(plan) | item_outputs(package),
    )
    sample_sizes, reference_histograms, live_histograms = (
        _effective_sample_sizes(plan, spine),
        dict[str, Histogram](),
        {},
    )
    for name, bins in package.baseline().features.items():
        column = name.partition("[")[0]
        if column in skipped_columns:
            continue
        reference_histograms[name] = reference_histogram(bins)
        values = reference_histograms[name].count(
            values_for_binning(rows, name, text_columns.get(name), bins.has_texts)
        )
        scale = sample_sizes[column] / rows.num_rows
        counts = tuple(round(count * scale) for count in values.counts)
        missing_count, outlier_count = round(values.missing * scale), int(values.outside * scale)
        scaled_histogram = replace(
            values, counts=counts, missing=missing_count, outside=outlier_count
        )
        live_histograms[name] = replace(
            scaled_histogram, commonest=int((values.commonest or 0) * scale)
        )
    return list(check(reference_histograms, live_histograms, _DRIFT_POLICY).drifted)


def _effective_sample_sizes(plan: ServicePlan, spine: pa.Table) -> dict[str, float]:
    """Returns the effective sample size of the requests for each output."""
    keys = {view.role: [*view.key_columns] for view in plan.views if not plan.keys_of(view.role)}
    all_keys = [*plan.key_columns, *plan.request_columns]
    sizes: dict[str, float] = {}
    for output in plan.outputs:
        groups = spine.group_by(keys.get(output.view, all_keys)).aggregate([([], "count_all")])
        counts = groups.column("count_all").to_numpy().astype(float)
        sizes[output.column] = counts.sum() ** 2 / (counts**2).sum()
    return sizes


def _read_online_features(
    online_store: OnlineStore, clock: Clock, plan: ServicePlan, spine: pa.Table
) -> pa.Table | None:
    """Reads the online features for the requests, or returns None if any read fails."""
    reader = (GridReader if plan.grid else FeatureReader)(
        plan, online_store, cache_us=0, clock=clock
    )
    requests = spine.to_pylist()
    results = reader.read(requests, [clock.now()] * len(requests))
    if any("error" in result.states for result in results):
        return None
    columns = zip(*(result.values for result in results), strict=True)
    return pa.table(
        {
            output.column: pa.array(values, to_arrow(output.dtype))
            for output, values in zip(plan.outputs, columns, strict=True)
        }
    )


def _time_dependent_outputs(plan: ServicePlan) -> set[str]:
    """Returns the output columns that depend on the request time."""
    derived_by_role = [(view.role, view.derived, view.aggregations) for view in plan.views]
    derived_by_role += [(request.view.name, request.derived, {}) for request in plan.requests]
    refs = {
        f"{role}:{name}"
        for role, derived_features, aggregations in derived_by_role
        for name in time_dependent_features(derived_features, aggregations)
    }
    roles = {
        key.role
        for key in plan.computed_keys
        if uses_query_time(key.expr) or refs & plan.key_references(key.role)
    }
    return {each.column for each in plan.outputs if each.ref in refs or each.view in roles}


def _describe_drift(drift: FeatureDrift) -> str:
    if drift.novelty and (drift.has_texts or not drift.has_shifted):
        return f"{drift.feature} ({drift.novelty})"
    if drift.missing_rate_change > drift.missing_threshold:
        return (
            f"{drift.feature} (missing in {drift.missing:.0%} of recent requests, "
            f"versus {drift.missing_reference:.0%} of training rows)"
        )
    return f"{drift.feature} (PSI {drift.psi:.2g}, noise threshold {drift.psi_threshold:.2g})"
