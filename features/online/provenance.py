"""Where cells come from: a version, a position in the log, and perhaps a cache."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Version:
    """One materialization of a view.

    Attributes:
        view: The view id, ``name@fingerprint``.
        number: The version number, starting at 1.
        cut: The timestamp (UTC µs) that separates the tail from the heads.
        partitions: The number of log partitions, or 0 if the source has no stream.
        snapshot: The lake snapshot that the tail was built from, or 0 for an empty table.
        layout: The order of the aggregations in the tail and heads (see ``algebra.layouts``).
            Empty if it was not recorded, in which case each reader assumes its own order.
    """

    view: str
    number: int
    cut: int
    partitions: int = 0
    snapshot: int = 0
    layout: str = ""


@dataclass(frozen=True, slots=True)
class Head:
    """The position of one partition's head.

    Attributes:
        offset: The next log offset. All earlier events have been applied.
        newest: The latest available_at (UTC µs) of any applied event.
        through: The watermark (UTC µs). All events available before it have been applied.
    """

    offset: int = 0
    newest: int | None = None
    through: int = 0


@dataclass(frozen=True, slots=True)
class CacheOrigin:
    """The cache tier that a result came from, and the time when the store returned it.

    No cache retains the result after ``until``. Times are UTC µs. A result that ``is_outdated``
    may have changed since, and is only returned because the store is unavailable.
    """

    tier: str
    fetched: int
    until: int
    is_outdated: bool = False
