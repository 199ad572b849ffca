"""Warns when a model version replaces another version without a gate comparison."""

from __future__ import annotations

from tondo.features.findings import Finding
from tondo.features.values.number_text import format_score
from tondo.training.gallery import ModelVersion


def replacement_warning(version: ModelVersion, old_version: ModelVersion) -> Finding | None:
    """Returns a warning if the versions have different targets or were never compared, or None."""
    if version.version == old_version.version:
        return None
    if version.target and old_version.target and version.target != old_version.target:
        return Finding(
            "uncompared-version",
            f"{version.name} predicts {version.target}, but {old_version.name}, which it "
            f"replaces, predicts {old_version.target}",
            "Unless the targets are equivalent, the scores are not comparable, and callers will "
            "get predictions with a new meaning.",
            subject=version.family,
        )
    if (
        old_version.version in version.lineage.parents
        or version.version in old_version.lineage.parents
    ):
        return None
    new_score, old_score = (
        "no score"
        if model_version.primary is None
        else f"{model_version.primary_metric} {format_score(model_version.primary)}"
        for model_version in (version, old_version)
    )
    return Finding(
        "uncompared-version",
        f"{version.name} ({new_score}) was never compared with {old_version.name} ({old_score}), "
        "which it replaces. Each score is from that version's own test set",
        f"To evaluate both on the same data, run: tondo models compare {version.name} "
        f"{old_version.name}",
        subject=version.family,
    )
