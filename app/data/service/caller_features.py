"""Resolves the definitions and features that a caller names, if they may read them."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from tondo.app.access.roles import Identity, Role
from tondo.app.catalog.definitions import library_of
from tondo.app.catalog.dependents import needs_of
from tondo.app.catalog.resources import DEFINITIONS, of_definition
from tondo.app.catalog.store import Catalog
from tondo.app.errors import NotFound
from tondo.app.installation.compose import Platform
from tondo.app.operations.permissions import hidden_as, of_caller
from tondo.app.operations.reach import Reach
from tondo.app.projects.service.permissions import wanted_resources
from tondo.features.definitions.library import Library, resolve
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.resolution import service_of


def library_for(platform: Platform, who: Identity, definitions: list[Any]) -> Library:
    """The applied definitions, or those of a project as if it were applied."""
    if not definitions:
        return platform.library()
    resources = wanted_resources(platform, who, definitions)
    with platform.catalog() as catalog:
        replaced = catalog.replaced("FeatureView")
    visible = [each for each in replaced if who.may(Role.VIEWER, each.project)]
    library = library_of(resources, visible)
    return platform.with_table_schemas(library)


def plan_for(
    platform: Platform, who: Identity, library: Library, features: str, is_applied: bool = True
) -> ServicePlan:
    """The plan of features. Those that the caller may not read do not exist for them."""
    with hidden_as(who, "Features", features):
        refs = of_caller(platform, who).features_called(features)
        service = service_of(library, refs)
        if is_applied:
            named = () if ":" in refs else (f"FeatureService/{refs}",)
            with platform.catalog() as catalog:
                check_readable(catalog, who, {*named, *needs_of(of_definition(service))})
        return resolve(library, service)


def check_readable(catalog: Catalog, who: Identity, addresses: Iterable[str]) -> None:
    """Raises NotFound if one of these resources is neither the caller's to see nor shared."""
    reach = Reach(catalog.resources(*DEFINITIONS, "Project"))
    if not all(who.may(role, project) for role, project in reach.reading(addresses)):
        raise NotFound("one of these is hidden")
