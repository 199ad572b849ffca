"""Looks up the schedules that come before another."""

from __future__ import annotations

from functools import lru_cache

from tondo.app.catalog.resources import StoredResource
from tondo.app.catalog.schedule_order import ORDER_KINDS, schedule_order
from tondo.app.catalog.store import Catalog


def earlier_schedules(catalog: Catalog, name: str) -> list[StoredResource]:
    """Returns the schedules that one runs after, with their current status."""
    order = _cache_slot(catalog.revision())
    if name not in order:
        order |= schedule_order(catalog.resources(*ORDER_KINDS))
    return [*filter(None, (catalog.find("Schedule", each) for each in order.get(name, ())))]


@lru_cache(maxsize=1)
def _cache_slot(revision: str) -> dict[str, list[str]]:
    """Every schedule asks a few times a minute, and the resources rarely change in between."""
    return {}
