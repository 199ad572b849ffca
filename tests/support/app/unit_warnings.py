"""Collects the warnings about units in definitions."""

from __future__ import annotations

from typing import Any

from tondo.app.catalog.resources import Resource, resource_from_definition
from tondo.app.control.warnings.units import UnitChecker


def resources(*definitions: Any) -> list[Resource]:
    """The definitions as the catalog holds them."""
    return [resource_from_definition(each) for each in definitions]


def unit_warnings(before: list[Resource], after: list[Resource], *hidden: str) -> list[str]:
    """The warnings of a plan from one state to another."""
    return [*map(str, UnitChecker(before, after).warnings(hidden))]
