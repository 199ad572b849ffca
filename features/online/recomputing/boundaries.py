"""Remembers the boundary of each version of a view on a hybrid source, beyond its lifetime."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache, partial
from typing import NamedTuple

import orjson

from tondo.features.definitions.plan import ServicePlan, ViewPlan
from tondo.features.definitions.sources import Source
from tondo.features.errors import NotFound
from tondo.features.offline.hybrid.boundary import Boundary
from tondo.features.offline.hybrid.events import HybridEvents
from tondo.features.offline.lake import Lake
from tondo.features.online.provenance import Version
from tondo.features.online.view_ids import first_version_number, view_id

Boundaries = Mapping[str, Mapping[int, Boundary]]
"""The boundaries of served versions, by role and version number."""
_MAX_MOVES = 500


class _Move(NamedTuple):
    """A boundary, and the first version that had it."""

    number: int
    cut: int
    boundary: Boundary


@dataclass(frozen=True, slots=True)
class ServedBoundaries:
    """The boundaries that can still be read, and why the others cannot, by version number."""

    readable: dict[int, Boundary] = field(default_factory=dict)
    expired: dict[int, str] = field(default_factory=dict)


def record_boundary(lake: Lake, version: Version, boundary: Boundary) -> None:
    """Records a version's boundary. Call it before publishing, with the view locked."""
    moves = _read_moves(lake, version.view)
    if _boundary_of(moves, version.number, version.cut) != boundary:
        moves = [*moves, _Move(version.number, version.cut, boundary)][-_MAX_MOVES:]
        lake.write_document(_name(version.view), orjson.dumps([*map(list, moves)]).decode())


def served_boundaries(
    plan: ServicePlan, view: ViewPlan, lake: Lake, versions: Iterable[tuple[int, int]]
) -> ServedBoundaries:
    """Looks up the boundaries of versions, each given as its number and cut."""
    source, result = view.view.source, ServedBoundaries()
    grid_id, read_moves = view_id(view.view, plan.grid), cache(partial(_read_moves, lake))
    expiry_reason = cache(partial(_expiry_reason, source, lake))
    for number, cut in versions:
        online_id = grid_id if number >= first_version_number(grid_id) else view_id(view.view)
        if (boundary := _boundary_of(read_moves(online_id), number, cut)) is None:
            result.expired[number] = f"the snapshot of {source.at} is no longer known"
        elif reason := expiry_reason(boundary):
            result.expired[number] = reason
        else:
            result.readable[number] = boundary
    return result


def _expiry_reason(source: Source, lake: Lake, boundary: Boundary) -> str:
    events = HybridEvents(source, lake, boundary)
    try:
        if not events.is_intact(boundary):
            return f"{source.at} has changed, and does not keep its earlier rows"
        # A snapshot can outlive its files, which only reading them shows.
        for _ in events.pieces(events.streamed.latest(), [source.event_time]):
            pass
    except NotFound as error:
        return error.what
    return ""


def _boundary_of(moves: Sequence[_Move], number: int, cut: int) -> Boundary | None:
    # Numbers start again in a new online store, and cuts can go back, so both must fit.
    earlier = (each for each in reversed(moves) if each.number <= number and each.cut <= cut)
    return next((each.boundary for each in earlier), None)


def _read_moves(lake: Lake, online_id: str) -> list[_Move]:
    entries = orjson.loads(lake.read_document(_name(online_id)) or "[]")
    return [_Move(number, cut, Boundary(**boundary)) for number, cut, boundary in entries]


def _name(online_id: str) -> str:
    return f"boundaries-{online_id}"
