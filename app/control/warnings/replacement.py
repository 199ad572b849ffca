"""Warns when a model version replaces another version without a gate comparison."""

from __future__ import annotations

from tondo.features.values.number_text import score_text
from tondo.training.gallery import ModelVersion


def replacement_warning(version: ModelVersion, replaced: ModelVersion) -> str:
    """Returns a warning if the versions have different targets or were never compared, or ""."""
    if version.version == replaced.version:
        return ""
    if version.target and replaced.target and version.target != replaced.target:
        return (
            f"{version.name} predicts {version.target}, but {replaced.name}, which it replaces, "
            f"predicts {replaced.target}. Unless the targets are equivalent, the scores are not "
            "comparable, and callers will get predictions with a new meaning."
        )
    if replaced.version in version.lineage.parents or version.version in replaced.lineage.parents:
        return ""
    new_score, old_score = (
        "no score" if each.primary is None else f"{each.primary_metric} {score_text(each.primary)}"
        for each in (version, replaced)
    )
    return (
        f"{version.name} ({new_score}) was never compared with {replaced.name} ({old_score}), "
        "which it replaces. Each score is from that version's own test set. To evaluate both on "
        f"the same data, run: tondo models compare {version.name} {replaced.name}"
    )
