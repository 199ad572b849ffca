"""Accounts for logged versions whose service or label differs from today's model file."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

import numpy as np
import pyarrow as pa

from tondo.app.data.features import load_version_plan
from tondo.app.errors import NotFound
from tondo.app.installation.home import Home
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.models.runs import SERVED_FEATURES_FILE
from tondo.app.monitoring.quality.service.logged_outcomes import LoggedOutcomes, concat_outcomes
from tondo.app.monitoring.quality.service.outcomes import join_outcomes, request_rows
from tondo.features.definitions.plan import ServicePlan
from tondo.features.values.distinct import sorted_distinct
from tondo.features.values.dtypes import DType
from tondo.features.values.frozen import FrozenMap
from tondo.training.canvas import CanvasModel
from tondo.training.gallery import ModelVersion
from tondo.training.gates.label_change import VersionLabel, describe_label_change


def logged_services(platform: MetadataStores, family: str, service: str) -> tuple[str, ...]:
    """Returns a family's current service and those of its versions, but not of their towers."""
    with platform.gallery() as gallery:
        return tuple(sorted({service, *(version.service for version in gallery.list(family))}))


def label_mismatch(platform: MetadataStores, model: CanvasModel, version: int) -> str:
    """Explains that a version predicts another label than the model file defines, or returns ""."""
    definition = model.spine.label_text()
    with platform.gallery() as gallery:
        try:
            old = gallery.get(model.family, version)
        except NotFound:
            return ""
        if old.target in ("", definition):
            return ""
        current_versions = [v for v in gallery.list(model.family) if v.target == definition]
    # A training on the new definition may show that the values are the same, as after a rename.
    new = _label_of(platform.home, current_versions[0]) if current_versions else None
    return describe_label_change(
        _label_of(platform.home, old),
        new or VersionLabel(definition, ""),
        platform.home.training_sets,
    )


def _label_of(home: Home, version: ModelVersion) -> VersionLabel:
    served_rows = home.training / version.lineage.run_id / SERVED_FEATURES_FILE
    return VersionLabel(version.target, version.lineage.training_set, served_rows)


def log_outcomes(
    platform: MetadataAndLake,
    model: CanvasModel,
    plan: ServicePlan,
    log: pa.Table,
    *,
    ids: Mapping[str, DType] | None = None,
    within: int | None = None,
    now: int | None = None,
    may_use_cluster: bool = False,
) -> LoggedOutcomes:
    """Returns the outcomes of log rows, matching each version by the fields that it received.

    ``plan`` is used for versions without a package. ``ids`` are further fields that name a row's
    event. See ``join_outcomes`` for the other options.
    """
    versions = log["version"].to_numpy()
    groups: dict[frozenset[tuple[str, str]], tuple[ServicePlan, list[int]]] = {}
    with platform.gallery() as gallery:
        for version in sorted_distinct(versions).tolist():
            stored = load_version_plan(platform.artifacts(), gallery, (model.family, version))
            served = stored or plan
            if ids:
                served = replace(served, unread_ids=FrozenMap({**served.unread_ids, **ids}))
            fields = {**served.key_columns, **served.request_columns, **served.optional_columns}
            groups.setdefault(frozenset(fields.items()), (served, []))[1].append(version)
    parts, indices = list[LoggedOutcomes](), []
    for served, numbers in groups.values():
        indices.append(np.flatnonzero(np.isin(versions, numbers)))
        requests = request_rows(log.take(indices[-1]) if len(groups) > 1 else log, served)
        parts += join_outcomes(
            platform,
            model,
            served,
            [requests],
            within=within,
            now=now,
            may_use_cluster=may_use_cluster,
        )
    return concat_outcomes(parts).take(np.argsort(np.concatenate(indices)))
