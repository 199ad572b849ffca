"""Looks up the schedules that come before another."""

from __future__ import annotations

from tondo.app.catalog.resources import StoredResource
from tondo.app.catalog.schedule_order import ORDER_KINDS, schedule_order
from tondo.app.catalog.store import Catalog


def earlier_schedules(catalog: Catalog, name: str) -> list[StoredResource]:
    """Returns the schedules that one runs after, with their current status."""
    order = catalog.reuse(ORDER_KINDS, _read_order)
    return [*filter(None, (catalog.find("Schedule", each) for each in order.get(name, ())))]


def _read_order(catalog: Catalog) -> dict[str, list[str]]:
    return schedule_order(catalog.resources(*ORDER_KINDS))
