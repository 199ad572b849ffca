"""Searches the features of an installation, or of a project's files."""

from __future__ import annotations

import os
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass

from tondo.app.catalog.definitions import definitions_in, views_in
from tondo.app.catalog.dependents import needs_of
from tondo.app.catalog.deployment_status import progress_of
from tondo.app.catalog.resources import Resource, of_definition
from tondo.app.catalog.store import Catalog
from tondo.app.discovery.policy.words import SearchText, meant
from tondo.app.discovery.results import DependentDeployment, FeatureMatches
from tondo.app.discovery.service.index import FeatureIndex, Filters
from tondo.app.installation.compose import Platform
from tondo.features.definitions.library import Library
from tondo.features.values.naming import did_you_mean


@dataclass(frozen=True, slots=True)
class Discovery:
    """An up-to-date index, and functions that load what is behind it.

    ``deployed`` returns the name of each deployment, its model, and the ``version`` that it serves,
    None while it serves none.
    """

    index: FeatureIndex
    library: Callable[[Collection[str]], Library]
    deployed: Callable[[Collection[str]], list[DependentDeployment]]


@contextmanager
def applied_features(platform: Platform) -> Iterator[Discovery]:
    """The applied features, through the index that is stored in the home."""
    # Users with read-only access to the home build an index in memory.
    path = platform.home.features_index
    place = path if os.access(path.parent, os.W_OK) else None
    with platform.catalog() as catalog, closing(FeatureIndex(place)) as index:

        def load(addresses: Collection[str]) -> tuple[Sequence[Resource], Library]:
            resources = _with_needs(catalog, addresses)
            library = Library()
            library.remember(*views_in(catalog.replaced("FeatureView")))
            library.add(*definitions_in(resources.values()))
            filled = platform.with_table_schemas(library)
            return [resources[address] for address in addresses], filled

        revision = catalog.revision()
        if index.revision() != revision:
            index.refresh(catalog.stamps(), load, revision)
        yield Discovery(
            index,
            library=lambda addresses: load(addresses)[1],
            deployed=lambda names: [_deployment(catalog, name) for name in names],
        )


@contextmanager
def features_in(library: Library) -> Iterator[Discovery]:
    """The definitions of a library that is not applied."""
    resources = {r.address: r for r in map(of_definition, library.definitions())}
    with closing(FeatureIndex(None)) as index:
        stamps = dict.fromkeys(resources, "given")
        index.refresh(stamps, lambda addresses: ([resources[a] for a in addresses], library))
        yield Discovery(index, lambda _: library, lambda _: [])


def search_in(
    known: Discovery, text: str, filters: Filters, limit: int | None = None, offset: int = 0
) -> FeatureMatches:
    """The features that match, the best first, and how many there are.

    If none match, ``meant`` is the text with its words corrected, and ``remarks`` name the filters
    whose values no feature has.
    """
    index, search = known.index, SearchText(text)
    page = index.page(filters, limit, offset, search if text else None)
    answer: FeatureMatches = {
        "features": page.rows,
        "total": page.total,
        "meant": "",
        "remarks": [],
    }
    if page.total:
        return answer
    if text and (other := meant(search, index.holds, index.known_words)) is not None:
        return {**answer, "meant": other.text}
    for name, value in filters.chosen().items():
        if name != "deprecated" and value not in (values := index.values_of(name)):
            nearest = did_you_mean(value, values, f"{name}s")
            answer["remarks"].append(f"No feature has the {name} {value!r}. {nearest}")
    return answer


def _with_needs(catalog: Catalog, addresses: Collection[str]) -> Mapping[str, Resource]:
    """The resources, with the views that their services and request views read."""
    resources, waiting = dict[str, Resource](), list(addresses)
    while waiting:
        address = waiting.pop()
        stored = None if address in resources else catalog.find(*address.split("/", 1))
        if stored is not None:
            resources[address] = stored.resource
            if stored.resource.kind in ("FeatureService", "RequestView"):
                waiting += needs_of(stored.resource)
    return resources


def _deployment(catalog: Catalog, name: str) -> DependentDeployment:
    stored = catalog.get("Deployment", name)
    serving = progress_of(stored.status).serving
    model = str(stored.resource.spec["family"])
    return {"name": name, "model": model, "version": serving.version if serving else None}
