"""Hashes a model as its file declares it, to tell later which of its parts have changed."""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from tondo.features.definitions.fingerprint import strip_metadata
from tondo.features.definitions.serial import to_canonical_json
from tondo.features.errors import BadInput
from tondo.features.system.project_folders import find_import_roots
from tondo.training.caching.keys import Project, serialize_definition
from tondo.training.canvas import CanvasModel
from tondo.training.definition.metrics import Metric

_TRAINING_STEPS = ("prepare", "train", "assemble")
_WITHOUT_EFFECT = frozenset(
    {
        *("family", "service", "owner", "description", "expires_after"),
        *("gates", "segments", "baselines", "top_k", "item", "search", "step_resources"),
        "metrics",
    }
)
"""Fields that describe or evaluate a model, but do not change its predictions."""
_SOURCE_DETAILS = ("schema", "bucket_by", "expect", "joins", "partitions", "stream", "topic")
"""Fields of a source that change neither a spine's rows nor their labels."""


def definition_digests(model: CanvasModel, file: Path) -> dict[str, str]:
    """Returns a digest for each field that affects predictions, wherever its value is defined.

    The result is empty if a field has a value that cannot be serialized.
    """
    try:
        parts = serialize_definition(model)
    except BadInput:
        return {}
    project = Project(file, find_import_roots(file))
    parts |= {s: project.code(model, s).digest for s in _TRAINING_STEPS if getattr(model, s)}
    if model.module is not None:
        parts["module"] = project.code(model, "train").digest
    if isinstance(model.metric, Metric):
        parts["metric"] = [parts["metric"], project.metric_code([model.metric])]
    return {
        name: hashlib.sha256(to_canonical_json(_essentials(data))).hexdigest()[:8]
        for name, data in parts.items()
        if name not in _WITHOUT_EFFECT
    }


def changed_fields(old: Mapping[str, str], new: Mapping[str, str]) -> list[str]:
    """Returns the names that differ between two results of ``definition_digests``."""
    return [name for name in {**old, **new} if old.get(name) != new.get(name)]


def has_custom_steps(digests: Mapping[str, str]) -> bool:
    """Whether the model trains with its own code, which may also read data files."""
    return any(step in digests for step in _TRAINING_STEPS)


def _essentials(data: Any) -> Any:
    if isinstance(data, list):
        return [_essentials(item) for item in data]
    if not isinstance(data, Mapping):
        return data
    ignored = _SOURCE_DETAILS if data.get("is") in ("source", "derived_source") else ()
    return strip_metadata({k: _essentials(v) for k, v in data.items() if k not in ignored})
