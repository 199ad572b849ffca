"""Resolves a caller's references to definitions and features, and checks read access."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from tondo.app.access.roles import Identity, Role
from tondo.app.catalog.data_rights import DataRights
from tondo.app.catalog.definitions import build_library
from tondo.app.catalog.dependents import direct_dependencies
from tondo.app.catalog.resources import resource_from_definition
from tondo.app.catalog.store import Catalog
from tondo.app.errors import NotFound
from tondo.app.installation.compose import Platform
from tondo.app.installation.standing_erasures import follow_drafts
from tondo.app.operations.data_access import DataAccess
from tondo.app.operations.permissions import mask_not_found, scope_to_caller
from tondo.app.projects.apply import resolve_resources
from tondo.app.projects.user_code import prepare_unapplied_code
from tondo.features.definitions.library import Library, resolve, to_feature_service
from tondo.features.definitions.plan import ServicePlan


def build_caller_library(platform: Platform, identity: Identity, definitions: list[Any]) -> Library:
    """Builds a feature library from the request's definitions, or from the applied definitions."""
    if not definitions:
        return platform.library()
    resources = resolve_resources(platform, identity, definitions)
    prepare_unapplied_code(platform, identity, [resource.spec for resource in resources])
    with platform.catalog() as catalog:
        superseded_views = catalog.replaced("FeatureView")
    visible_views = [each for each in superseded_views if identity.may(Role.VIEWER, each.project)]
    library = build_library(resources, visible_views)
    follow_drafts(platform, library.definitions(), resources[0].project)
    return platform.with_table_schemas(library)


def resolve_caller_plan(
    platform: Platform, identity: Identity, library: Library, features: str, is_applied: bool = True
) -> ServicePlan:
    """Resolves features to a plan. Features the caller cannot read are reported as not found."""
    with mask_not_found(identity, "Features", features):
        refs = scope_to_caller(platform, identity).resolve_features(features)
        service = to_feature_service(library, refs)
        if not is_applied:
            return resolve(library, service)
        rights = DataAccess(platform, identity).rights
        services = () if ":" in refs else (f"FeatureService/{refs}",)
        addresses = {*services, *direct_dependencies(resource_from_definition(service))}
        if all(map(rights.can_read, addresses)):
            plan = resolve(library, service)
            if rights.can_read_plan(plan):  # a pinned version may have had another owner
                return plan
        raise NotFound("resource not found")


def check_readable(catalog: Catalog, identity: Identity, addresses: Iterable[str]) -> None:
    """Raises NotFound unless the caller can read the resources, and the data behind them."""
    if not all(map(DataRights.load(catalog, identity).can_read, addresses)):
        raise NotFound("resource not found")
