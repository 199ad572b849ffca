"""The result of ``tondo region``."""

from typing import TypedDict


class RegionStatus(TypedDict):
    """Which region is the primary, as seen from ``region``. Regions are Cassandra's data centers.

    ``lost`` lists the regions that the primary does not wait for. ``problem`` says why this region
    may not write, and is empty if it may.
    """

    region: str
    primary: str | None
    term: int
    lost: list[str]
    responding: list[str]
    problem: str
    hint: str
