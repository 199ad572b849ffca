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
    latest = {move.alias: move.to for move in moves}
    return {alias: to for alias, to in sorted(latest.items()) if to is not None}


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
    surplus = versions[: max(0, len(versions) - keep)]
    old = [version for version in surplus if version.created_at < before]
    moves = tuple(moves)
    current = aliases_of(moves)
    # An alias may have to be rolled back to its previous version.
    last = {move.alias: move.previous for move in moves if move.alias in current}
    rollback_targets = {
        number: f"{alias} before" for alias, number in last.items() if number is not None
    }
    reasons = {
        **rollback_targets,
        **{number: alias for alias, number in current.items()},
        **extra_reasons,
    }
    numbers = {version.version for version in old}
    retained = [v for v in versions if v.version not in numbers or v.version in reasons]
    parents = {number: f"parent of {v.name}" for v in retained for number in v.lineage.parents}
    reasons = {**parents, **reasons}
    return [(version, reasons.get(version.version, "")) for version in old]
