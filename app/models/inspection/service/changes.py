"""Says how one version's features, parameters and definition differ from another's."""

from __future__ import annotations

from typing import Any

from tondo.app.models.inspection.results import RunChanges
from tondo.app.models.inspection.service.holdout import Holdout
from tondo.app.times import format_time
from tondo.features.definitions.fingerprint import fingerprint_data
from tondo.features.definitions.plan import select_outputs
from tondo.features.definitions.views import with_features
from tondo.features.durations import duration
from tondo.training.definition.digests import changed_fields
from tondo.training.gallery import ModelVersion
from tondo.training.package import Package
from tondo.training.package.contributions import feature_names
from tondo.training.splits import SPLIT_END_SETTINGS

_SHOWN_ELSEWHERE = ("parameters", "columns", "without")


def describe_changes(first: Holdout, other: Holdout) -> RunChanges:
    """Returns what is different in ``other``."""
    old, new = (_feature_definitions(each.package) for each in (first, other))
    old_values, values = (_parameters(each.version) for each in (first, other))
    old_fields, fields = (each.version.inputs.get("definition") for each in (first, other))
    names = changed_fields(old_fields, fields) if old_fields and fields else []
    return {
        "added": [name for name in new if name not in old],
        "removed": [name for name in old if name not in new],
        "changed": [name for name in new if name in old and new[name] != old[name]],
        "parameters": {name: values.get(name) for name in changed_fields(old_values, values)},
        "fields": [n for n in names if n not in {*_SHOWN_ELSEWHERE, *old_values, *values}],
    }


def _parameters(version: ModelVersion) -> dict[str, Any]:
    values: dict[str, Any] = {"framework": version.framework, **version.lineage.parameters}
    values.pop("without", None)  # it shows as removed features
    if "half_life" in values:
        values["half_life"] = duration(values["half_life"])
    return values | {k: format_time(values[k]) for k in SPLIT_END_SETTINGS if k in values}


def _feature_definitions(package: Package) -> dict[str, object]:
    """Returns what determines each model column. A view's fingerprint would cover all of them."""
    definitions = dict[str, object]()
    for name, column in zip(feature_names(package), package.manifest.columns, strict=True):
        plan = select_outputs(package.plan, column.expr.names())
        views = {
            each.role: (
                with_features(each.view, each.features).fingerprint,
                each.key_columns,
                [fingerprint_data(key.expr) for key in plan.keys_of(each.role)],
                plan.lag,
                plan.delay,
            )
            for each in plan.views
        }
        requests = {
            (each.view.name, feature): fingerprint_data(expr)
            for each in plan.requests
            for feature, expr in each.derived
        }
        definitions[name] = fingerprint_data(column.expr), views, requests, dict(plan.defaults)
    return definitions
