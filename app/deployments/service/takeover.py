"""Compares what a version would read now with what it has learned from, before it takes over.

The rows are recent requests with the features that the online store has now. A column that is as
far off for the version that answers today says nothing against the new one: the world has changed
since both learned. Columns that depend on the time of the request are left out.

All features are read at one moment, so a thousand requests about one customer show one value. They
count as one, and those about two equally busy ones as two (Kish's effective sample size).
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

import numpy as np
import pyarrow as pa

from tondo.app.data.service.served_log import package_behind, spine_of
from tondo.app.installation.compose import Platform
from tondo.app.monitoring.service.served_rows import answers_in
from tondo.features.definitions.plan import ServicePlan
from tondo.features.durations import DAY
from tondo.features.language.derivation import changing_with_time
from tondo.features.online.reader import FeatureReader
from tondo.features.system.clock import Clock
from tondo.features.values.dtypes import to_arrow
from tondo.serving.monitoring import DriftPolicy, FeatureDrift, Histogram, check
from tondo.serving.monitoring.input_counts import histogram_in
from tondo.training.package import Package
from tondo.training.package.baseline import binned_values
from tondo.training.package.columns import text_outputs

if TYPE_CHECKING:
    from tondo.features.offline.upkeep import KeptLake
    from tondo.features.online.store import OnlineStore


_WINDOW = 7 * DAY
_MOST = 2_000
_NAMED = 3
_POLICY = DriftPolicy(outside_floor=0.05)
"""Holding up a rollout takes more than an alert does, as counters outgrow any range."""
_COLUMNS = ["at", "entities", "request", "version"]


def unfamiliar_inputs(platform: Platform, package: Package) -> str:
    """The inputs that a new version does not know like this, and how they differ; "" if all fit.

    It is also empty if too few requests are known, or if the online store does not answer.
    """
    family = package.manifest.family
    requests = None if package.parts else _recent_requests(platform.lake(), platform.clock, family)
    if requests is None:
        return ""
    online = platform.online()
    drifted = _drifted(online, platform.clock, package, requests)
    if drifted:
        with platform.gallery() as gallery:
            version = family, requests.column("version")[0].as_py()
            current = package_behind(platform.artifacts(), gallery, version)
        usual = () if current is None else _drifted(online, platform.clock, current, requests)
        names = {column.feature for column in usual}
        drifted = [column for column in drifted if column.feature not in names]
        if current is not None and not any(b.limits for b in current.baseline().features.values()):
            # A package of an earlier release cannot show that its range is exceeded as well.
            drifted = [column for column in drifted if column.has_shifted or column.has_texts]
    text = ", ".join(_described(column) for column in drifted[:_NAMED])
    return f"{text} and {len(drifted) - _NAMED} others" if len(drifted) > _NAMED else text


def _recent_requests(lake: KeptLake, clock: Clock, family: str) -> pa.Table | None:
    """Requests of the last days, the newest first."""
    now = clock.now()
    tables = answers_in(lake, family, _COLUMNS, (now - _WINDOW, now + 1))
    if not any(table.num_rows for table in tables):
        return None
    rows = pa.concat_tables(tables).sort_by([("at", "descending")])
    return rows.take(np.linspace(0, rows.num_rows - 1, min(rows.num_rows, _MOST)).astype(int))


def _drifted(
    online: OnlineStore, clock: Clock, package: Package, requests: pa.Table
) -> list[FeatureDrift]:
    """The inputs of a package that differ from its training rows by more than chance."""
    plan, spine = package.plan, spine_of(requests, package.plan)
    rows = _served_now(online, clock, plan, spine)
    if rows is None:
        return []
    texts, moving = text_outputs(package.manifest.columns), _moving(plan)
    counting, learned, seen = _independent(plan, spine), dict[str, Histogram](), {}
    for name, bins in package.baseline().features.items():
        column = name.partition("[")[0]
        if column in moving:
            continue
        learned[name] = histogram_in(bins)
        values = learned[name].count(binned_values(rows, name, texts.get(name), bins.has_texts))
        share = counting[column] / rows.num_rows
        counts = tuple(round(count * share) for count in values.counts)
        missing, outside = round(values.missing * share), int(values.outside * share)
        scaled = replace(values, counts=counts, missing=missing, outside=outside)
        seen[name] = replace(scaled, commonest=int((values.commonest or 0) * share))
    return list(check(learned, seen, _POLICY).drifted)


def _independent(plan: ServicePlan, spine: pa.Table) -> dict[str, float]:
    """As how many rows the requests count, for each output."""
    keys = {view.role: [*view.key_columns] for view in plan.views}
    all_keys = [*plan.key_columns, *plan.request_columns]
    sizes: dict[str, float] = {}
    for output in plan.outputs:
        groups = spine.group_by(keys.get(output.view, all_keys)).aggregate([([], "count_all")])
        counts = groups.column("count_all").to_numpy().astype(float)
        sizes[output.column] = counts.sum() ** 2 / (counts**2).sum()
    return sizes


def _served_now(
    online: OnlineStore, clock: Clock, plan: ServicePlan, spine: pa.Table
) -> pa.Table | None:
    """The outputs of a service for the requests; None if some cannot be read."""
    reader = FeatureReader(plan, online, cache_us=0, clock=clock)
    requests = spine.to_pylist()
    served = reader.read(requests, [clock.now()] * len(requests))
    if any("error" in answer.states for answer in served):
        return None
    columns = zip(*(answer.values for answer in served), strict=True)
    return pa.table(
        {
            output.column: pa.array(values, to_arrow(output.dtype))
            for output, values in zip(plan.outputs, columns, strict=True)
        }
    )


def _moving(plan: ServicePlan) -> set[str]:
    """The outputs that depend on the time of the request."""
    parts = [(view.role, view.derived) for view in plan.views]
    parts += [(request.view.name, request.derived) for request in plan.requests]
    refs = {f"{role}:{name}" for role, derived in parts for name in changing_with_time(derived)}
    return {output.column for output in plan.outputs if output.ref in refs}


def _described(drift: FeatureDrift) -> str:
    if drift.novelty and (drift.has_texts or not drift.has_shifted):
        return f"{drift.feature} ({drift.novelty})"
    if drift.missing_moved > drift.missing_threshold:
        return (
            f"{drift.feature} (missing in {drift.missing:.0%} of recent requests, "
            f"in {drift.missing_reference:.0%} of its training rows)"
        )
    return f"{drift.feature} (PSI {drift.psi:.2g}, by chance at most {drift.psi_threshold:.2g})"
