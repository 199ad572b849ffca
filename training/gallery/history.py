"""Queries a model family's alias history."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from tondo.training.gallery.model_version import AliasMove, ModelVersion


def alias_at(moves: Iterable[AliasMove], alias: str, at: int) -> int | None:
    """Returns the version an alias pointed to at ``at`` (UTC µs), including moves at that time."""
    version: int | None = None
    for move in moves:
        if move.alias == alias and move.at <= at:
            version = move.to
    return version


def aliases_of(moves: Iterable[AliasMove]) -> dict[str, int]:
    """Returns the current version of each alias, sorted by alias."""
    targets = {move.alias: move.to for move in moves}
    return {alias: version for alias, version in sorted(targets.items()) if version is not None}


def reasons_to_keep(
    versions: Sequence[ModelVersion],
    moves: Iterable[AliasMove],
    extra_reasons: Mapping[int, str],
    *,
    keep: int,
    before: int,
) -> list[tuple[ModelVersion, str]]:
    """Returns a family's old versions, each with a reason to retain it, or "" if prunable.

    The newest ``keep`` versions, and versions created since ``before`` (UTC µs), are not considered
    old. ``extra_reasons`` maps version numbers to additional reasons.
    """
    surplus_versions = versions[: max(0, len(versions) - keep)]
    old_versions = [version for version in surplus_versions if version.created_at < before]
    moves = tuple(moves)
    active_aliases = aliases_of(moves)
    # An alias may have to be rolled back to its previous version.
    previous_targets = {move.alias: move.previous for move in moves if move.alias in active_aliases}
    rollback_targets = {
        number: f"{alias} before"
        for alias, number in previous_targets.items()
        if number is not None
    }
    reasons = {
        **rollback_targets,
        **{number: alias for alias, number in active_aliases.items()},
        **extra_reasons,
    }
    old_numbers = {version.version for version in old_versions}
    retained_versions = [
        v for v in versions if v.version not in old_numbers or v.version in reasons
    ]
    parent_reasons = {
        number: f"parent of {v.name}" for v in retained_versions for number in v.lineage.parents
    }
    reasons = {**parent_reasons, **reasons}
    return [(version, reasons.get(version.version, "")) for version in old_versions]
