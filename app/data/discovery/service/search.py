"""Searches the applied features or the features defined in a local project."""

from __future__ import annotations

import os
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass

from tondo.app.catalog.definitions import (
    build_unchecked_library,
)
from tondo.app.catalog.dependents import direct_dependencies
from tondo.app.catalog.deployment_status import progress_from_status
from tondo.app.catalog.resources import Resource, resource_from_definition
from tondo.app.catalog.store import Catalog
from tondo.app.data.discovery.policy.words import SearchQuery, correct_spelling
from tondo.app.data.discovery.results import DependentDeployment, FeatureMatches
from tondo.app.data.discovery.service.index import FeatureFilters, FeatureIndex
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.features.definitions.library import Library
from tondo.features.findings import Finding
from tondo.features.findings.results import with_findings
from tondo.features.values.naming import did_you_mean


@dataclass(frozen=True, slots=True)
class DiscoveryContext:
    """An up-to-date feature index, with loaders for definitions and deployments.

    ``deployed`` returns each deployment's name, model and serving ``version`` (or None).
    """

    index: FeatureIndex
    library: Callable[[Collection[str]], Library]
    deployed: Callable[[Collection[str]], list[DependentDeployment]]


@contextmanager
def open_applied_index(platform: MetadataAndLake) -> Iterator[DiscoveryContext]:
    """Opens the search index of applied features, refreshing it if needed."""
    # Users with read-only access to the home build an index in memory.
    path = platform.home.features_index
    index_path = path if os.access(path.parent, os.W_OK) else None
    with platform.catalog() as catalog, closing(FeatureIndex(index_path)) as index:

        def load_resources(addresses: Collection[str]) -> tuple[Sequence[Resource], Library]:
            resources = _load_with_dependencies(catalog, addresses)
            library = build_unchecked_library(resources.values(), catalog.replaced("FeatureView"))
            typed_library = platform.with_table_schemas(library)
            return [resources[address] for address in addresses], typed_library

        revision = catalog.revision()
        if index.revision() != revision:
            index.refresh(catalog.resource_revisions(), load_resources, revision)
        yield DiscoveryContext(
            index,
            library=lambda addresses: load_resources(addresses)[1],
            deployed=lambda names: [_describe_deployment(catalog, name) for name in names],
        )


@contextmanager
def index_library(library: Library) -> Iterator[DiscoveryContext]:
    """Builds an in-memory index of a library's definitions, without applying them."""
    resources = {r.address: r for r in map(resource_from_definition, library.definitions())}
    with closing(FeatureIndex(None)) as index:
        stamps = dict.fromkeys(resources, "given")
        index.refresh(stamps, lambda addresses: ([resources[a] for a in addresses], library))
        yield DiscoveryContext(index, lambda _: library, lambda _: [])


def search_index(
    discovery: DiscoveryContext,
    text: str,
    filters: FeatureFilters,
    limit: int | None = None,
    offset: int = 0,
) -> FeatureMatches:
    """Returns the matching features, best match first, and the total count.

    If nothing matches, ``meant`` suggests a corrected query, or ``remarks`` lists the unknown
    filter values.
    """
    index, query = discovery.index, SearchQuery(text)
    page = index.fetch_page(filters, limit, offset, query if text else None)
    result: FeatureMatches = {
        "features": page.rows,
        "total": page.total,
        "meant": "",
        "findings": [],
    }
    if page.total:
        return result
    if (
        text
        and (suggestion := correct_spelling(query, index.contains_word, index.spelling_candidates))
        is not None
    ):
        return {**result, "meant": suggestion.text}
    for name, value in filters.chosen().items():
        if name != "deprecated" and value not in (values := index.distinct_values(name)):
            hint = did_you_mean(value, values, f"{name}s")
            result = with_findings(
                result,
                [
                    Finding(
                        "unknown-name", f"No feature has the {name} {value!r}", hint, subject=value
                    )
                ],
            )
    return result


def _load_with_dependencies(catalog: Catalog, addresses: Collection[str]) -> Mapping[str, Resource]:
    """Loads resources, plus the views that any services and request views depend on."""
    resources, pending_addresses = dict[str, Resource](), list(addresses)
    while pending_addresses:
        address = pending_addresses.pop()
        stored_resource = None if address in resources else catalog.find(*address.split("/", 1))
        if stored_resource is not None:
            resources[address] = stored_resource.resource
            if stored_resource.resource.kind in ("FeatureService", "RequestView"):
                pending_addresses += direct_dependencies(stored_resource.resource)
    return resources


def _describe_deployment(catalog: Catalog, name: str) -> DependentDeployment:
    deployment = catalog.get("Deployment", name)
    serving_version = progress_from_status(deployment.status).serving
    model = str(deployment.resource.spec["family"])
    return {
        "name": name,
        "model": model,
        "version": serving_version.version if serving_version else None,
    }
