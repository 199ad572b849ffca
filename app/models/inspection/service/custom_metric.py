"""Loads the function of a version's own metric from its project's code."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from tondo.app.errors import NotFound
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.models.registry import restore_code
from tondo.app.models.runs import model_file
from tondo.app.projects.apply import load_model
from tondo.training.definition.metrics import Metric
from tondo.training.gallery import ModelVersion


def load_custom_metric(platform: MetadataStores, version: ModelVersion) -> Metric | None:
    """Returns the primary metric as it was trained or, if that code is gone, as it is now.

    The result is None if the metric is built in, or if the project no longer defines it.
    This runs the project's code, so the API server must not call it outside a background operation.
    """
    if version.primary_metric not in version.inputs.get("better", {}):
        return None
    with suppress(NotFound), restore_code(platform, version) as file:
        return _find_metric(file, version)
    with suppress(NotFound):
        return _find_metric(model_file(platform, version.family), version)
    return None


def _find_metric(file: Path, version: ModelVersion) -> Metric | None:
    is_weighted = "weight" in version.inputs
    metrics = (m for m in load_model(file).custom_metrics if m.supports_weights or not is_weighted)
    return next((metric for metric in metrics if metric.name == version.primary_metric), None)
