"""Lists the lake tables and external locations that a resource reads."""

from __future__ import annotations

import posixpath
from collections.abc import Collection, Iterator
from typing import Any

from tondo.app.catalog.resources import Resource
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureService, FeatureView, ViewRole, joined_views
from tondo.features.values.topic_urls import broker_urls


def extract_sources(resource: Resource) -> list[Source]:
    """Returns all sources in a resource's definition, including nested sources."""
    return list(_walk_sources(resource.definition))


def input_tables(resource: Resource) -> set[str]:
    """Returns the names of the lake tables that a resource reads."""
    tables = {source.table for source in extract_sources(resource) if source.has_lake_table}
    metrics = resource.spec.get("metrics", ()) if resource.kind == "Experiment" else ()
    return tables | {metric["table"] for metric in metrics if metric.get("table")}


def input_addresses(resource: Resource) -> set[str]:
    """Returns the external files, object stores, databases and topics that a resource reads."""
    sources = list(extract_sources(resource))
    tables = {str(source.at) for source in sources if source.at is not None}
    return tables.union(*(broker_urls(source.topic) for source in sources if source.topic))


def is_under_any_root(address: str, roots: Collection[str]) -> bool:
    """Whether ``address`` equals or is nested under one of ``roots``."""
    if ".." in address.split("/"):
        return False
    return any(
        address == root or address.startswith(tuple(f"{root}{end}" for end in "/#:"))
        for root in (posixpath.normpath(each) if each[:1] == "/" else each for each in roots)
    )


def _walk_sources(definition: Any) -> Iterator[Source]:
    if isinstance(definition, Source):
        yield definition
        for part in (*joined_views(definition), *definition.inputs.values()):
            yield from _walk_sources(part)
    elif isinstance(definition, ViewRole):
        yield from _walk_sources(definition.view)
    elif isinstance(definition, FeatureView):
        yield from _walk_sources(definition.source)
    elif isinstance(definition, FeatureService):
        for member in definition.views:
            yield from _walk_sources(member)
