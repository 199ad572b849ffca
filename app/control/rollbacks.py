"""Reads what a deployment or an adapter can return to, and writes its rollback."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial

from tondo.app.catalog.changes import Put
from tondo.app.catalog.deployment_status import (
    ROLLING_BACK,
    STEADY,
    VersionCandidate,
    progress_from_status,
    status_from_progress,
)
from tondo.app.catalog.history import is_undo, resource_changes, undo_reason
from tondo.app.catalog.language_models import adapter_state
from tondo.app.catalog.resources import Resource, Status, StoredResource
from tondo.app.catalog.specs import CHAMPION, parse_version_reference
from tondo.app.catalog.store import Catalog, CatalogEvent
from tondo.app.errors import NotFound
from tondo.app.serving.deployments import (
    Rollback,
    UndoOptions,
    VersionChange,
    replay_changes,
    start_rollback,
)
from tondo.training.gallery import AliasMove, Gallery

_UNDO = "undo"


def read_undo_options(catalog: Catalog, gallery: Gallery, stored: StoredResource) -> UndoOptions:
    """Returns the history of a deployment's or an adapter's version, and what it has served."""
    resource, family = stored.resource, stored.resource.spec["family"]
    events = catalog.events(resource.kind, resource.name)
    changes = resource_changes(events, stored)
    moves = gallery.history(family)
    history = replay_changes(_version_changes(resource, changes, moves))
    outcomes = _rollout_outcomes(events, changes)
    serving, recent = _recent_versions(gallery, stored)
    champions = replay_changes(_alias_changes(moves, CHAMPION)).standing
    current = history.standing[-1] if history.standing else 0
    served = [v for v in history.standing if outcomes.get(v) == STEADY] + recent
    champions = tuple(
        version
        for version in champions
        if (version in history.standing or version < current)
        and outcomes.get(version) != ROLLING_BACK
    )
    pruned = {v for v in {*served, *champions} if gallery.get(family, v).pruned_at is not None}
    command = f"tondo rollout undo {resource.name}"
    return UndoOptions(
        resource.address, command, history, serving, served, champions, pruned, family
    )


def write_rollback(
    catalog: Catalog,
    gallery: Gallery,
    stored: StoredResource,
    rollback: Rollback,
    actor: str,
    reason: str,
) -> None:
    """Moves the alias or the pin, and starts the rollback of everything that follows it.

    Call it in a transaction of the catalog, so that the control loop sees all of it or nothing.
    """
    resource, (family, reference) = stored.resource, _pointer(stored.resource)
    number, version = rollback.to_version, gallery.get(family, rollback.to_version)
    followers = [stored]
    if isinstance(reference, str):
        followers += [
            each
            for each in catalog.list(resource.kind)
            if each.resource.name != resource.name
            and _pointer(each.resource) == (family, reference)
            and number in read_undo_options(catalog, gallery, each).earlier
        ]
    data = {"order": _UNDO, "reason": reason, "version": rollback.from_version}

    def start(follower: Resource, status: Status, now: int) -> Status:
        if follower.kind == "Adapter":  # it has no stages to skip
            return status
        target = VersionCandidate(number, version.package(follower.spec.get("part", "")))
        progress = start_rollback(progress_from_status(status), target, now)
        return status_from_progress(progress, now, status)

    for each in followers:
        catalog.order(resource.kind, each.resource.name, partial(start, each.resource), actor, data)
    reason = undo_reason(f"version {number}", reason)
    if isinstance(reference, str):
        gallery.move_alias(
            family, reference, number, rollback.from_version, actor=actor, reason=reason
        )
    else:
        pinned = replace(resource, spec={**resource.spec, "version": number})
        catalog.write([Put(pinned, stored.version)], actor, reason)


def _pointer(resource: Resource) -> tuple[str, int | str]:
    """Returns the family, and the alias or number."""
    return resource.spec["family"], parse_version_reference(resource.spec.get("version", CHAMPION))


def _alias_changes(moves: Sequence[AliasMove], alias: str) -> list[VersionChange]:
    return [
        VersionChange(move.to, is_undo(move.reason))
        for move in moves
        if move.alias == alias and move.to is not None
    ]


def _version_changes(
    resource: Resource,
    changes: Sequence[tuple[CatalogEvent, Resource]],
    moves: Sequence[AliasMove],
) -> list[VersionChange]:
    """Returns the changes of the alias that a resource follows, or of the number that it pins."""
    family, reference = _pointer(resource)
    pins, last_pointer, switch = list[VersionChange](), None, None
    for event, generation in changes:
        if (pointer := _pointer(generation)) == last_pointer:
            continue
        last_pointer, switch = pointer, event
        if pointer[0] != family:
            pins = []
        elif isinstance(pointer[1], int):
            pins.append(VersionChange(pointer[1], is_undo(event.data.get("reason", ""))))
    if isinstance(reference, int):
        return [*pins, VersionChange(reference)]  # even if the log lacks its event
    alias_moves = [move for move in moves if move.alias == reference]
    if not alias_moves or (current := alias_moves[-1].to) is None:
        return []
    history = _alias_changes(moves, reference)
    # tondo undo may have left a pin for this alias, which is a rollback too.
    if switch and switch.at >= alias_moves[-1].at and is_undo(switch.data.get("reason", "")):
        history += [*pins[-1:], VersionChange(current, is_undo=True)]
    return history


def _rollout_outcomes(
    events: Sequence[CatalogEvent], changes: Sequence[tuple[CatalogEvent, Resource]]
) -> dict[int, str]:
    """Returns how each version's latest rollout ended: in ``STEADY`` or ``ROLLING_BACK``."""
    start, family = 0, None
    for event, generation in changes:
        if generation.spec["family"] != family:
            start, family = event.position, generation.spec["family"]
    outcomes = {}
    for event in events:
        outcome = ROLLING_BACK if event.data.get("order") == _UNDO else event.data.get("to")
        if event.position > start and outcome in (STEADY, ROLLING_BACK) and "version" in event.data:
            outcomes[event.data["version"]] = outcome
    return outcomes


def _recent_versions(gallery: Gallery, stored: StoredResource) -> tuple[int | None, list[int]]:
    """Returns the serving version, and those that the status remembers, the latest last."""
    if stored.resource.kind == "Adapter":
        state = adapter_state(stored)
        numbers = [each.version for each in (state.previous, state.serving) if each]
        return state.serving.version if state.serving else None, numbers
    progress, candidates = progress_from_status(stored.status), []
    returning_to = progress.target if progress.is_returning else None
    for each in filter(None, (progress.previous, progress.serving, returning_to)):
        with suppress(NotFound):  # the deployment may have had another family
            version = gallery.get(stored.resource.spec["family"], each.version)
            candidates += [each] if version.digest == each.digest.partition("/")[0] else []
    serving = next((each.version for each in candidates if each == progress.serving), None)
    return serving, [each.version for each in candidates]
