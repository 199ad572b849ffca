"""Builds descriptions of definitions, including their lineage and consumers."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from tondo.app.catalog.derivations import describe_derivation
from tondo.app.data.discovery.results import (
    ColumnDescription,
    ColumnReaders,
    DefinitionUsers,
    Description,
    FeatureDescription,
    FeatureUsage,
    ModelInputsDescription,
    ServiceDescription,
    SourceDescription,
    ViewDescription,
    ViewInputs,
)
from tondo.app.data.discovery.service.rows import feature_listing_rows
from tondo.app.data.discovery.service.search import DiscoveryContext
from tondo.app.errors import NotFound
from tondo.features.definitions.library import Library
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureService, FeatureView, RequestView
from tondo.features.values.naming import did_you_mean

_LOOKUP_KINDS = ("FeatureService", "FeatureView", "RequestView", "Source")
"""The kinds that a plain name may refer to, in order of preference."""


def describe(discovery: DiscoveryContext, ref: str) -> Description:
    """Describes a service, view, ``view:feature``, source, column or model.

    Specify a column as ``source.column`` or ``table.column``. The result includes all downstream
    services, models and deployments. Raises NotFound if the reference is unknown.
    """
    name, colon, feature = ref.partition(":")
    if colon:
        return describe_feature(discovery, name, feature)
    addresses = set(discovery.index.addresses())
    if f"ModelFamily/{ref}" in addresses:
        return _describe_model(discovery, ref)
    address = next((a for kind in _LOOKUP_KINDS if (a := f"{kind}/{name}") in addresses), None)
    if address is None and "." in ref:
        return _describe_column(discovery, ref)
    if address is None:
        names = [a.split("/")[1] for a in addresses if a.split("/")[0] in _LOOKUP_KINDS]
        hint = did_you_mean(name, names, "views, services and sources")
        raise NotFound(f"view, service or source {name!r} not found", hint)
    library = discovery.library([address])
    if address.startswith("FeatureService/"):
        return _describe_service(discovery, library, library.service(name))
    if address.startswith("Source/"):
        return _describe_source(discovery, library, name)
    return _describe_view(discovery, library, library.any_view(name))


def describe_view(discovery: DiscoveryContext, name: str) -> ViewDescription:
    """Describes a view, ignoring any service of the same name. Raises NotFound if missing."""
    library = _library_for_view(discovery, name)
    return _describe_view(discovery, library, library.any_view(name))


def describe_feature(discovery: DiscoveryContext, view: str, feature: str) -> FeatureDescription:
    """Describes a feature, ignoring any ``@fingerprint`` suffix. Raises NotFound if missing."""
    view = view.partition("@")[0]
    library = _library_for_view(discovery, view)
    definition = library.any_view(view)
    rows = feature_listing_rows(library, definition)
    row = next((row for row in rows if row["feature"] == feature), None)
    if row is None:
        hint = did_you_mean(feature, [row["feature"] for row in rows], "features")
        raise NotFound(f"view {view} has no feature {feature!r}", hint)
    node = f"feature/{view}:{feature}"
    return {
        **row,
        "fingerprint": definition.fingerprint,
        "madeOf": upstream_columns(discovery, node),
        "features": _feature_names(discovery.index.downstream_nodes(node)),
        **downstream_consumers(discovery, [node]),
    }


def _library_for_view(discovery: DiscoveryContext, view: str) -> Library:
    addresses = [
        address
        for address in (f"FeatureView/{view}", f"RequestView/{view}")
        if discovery.index.has_resource(address)
    ]
    if not addresses:
        views = [
            address.split("/")[1]
            for address in discovery.index.addresses()
            if address.split("/")[0].endswith("View")
        ]
        raise NotFound(f"view {view!r} not found", did_you_mean(view, views, "views"))
    return discovery.library(addresses)


def _view_inputs(view: FeatureView | RequestView) -> ViewInputs:
    if isinstance(view, RequestView):
        return {"request": dict(view.request)}
    source = view.source
    return {
        "entity": {"name": view.entity.name, "keys": list(view.entity.keys)},
        "source": {"name": source.name, "table": source.table, "stream": source.stream},
        "ttl": view.ttl,
        "deprecated": view.deprecated,
    }


def _describe_view(
    discovery: DiscoveryContext, library: Library, view: FeatureView | RequestView
) -> ViewDescription:
    rows = feature_listing_rows(library, view)
    return {
        "view": view.name,
        "kind": type(view).__name__,
        "fingerprint": view.fingerprint,
        "owner": view.owner,
        "description": view.description,
        "tags": list(view.tags),
        **_view_inputs(view),
        "features": rows,
        **downstream_consumers(discovery, [f"feature/{row['ref']}" for row in rows]),
    }


def _describe_service(
    discovery: DiscoveryContext, library: Library, service: FeatureService
) -> ServiceDescription:
    from tondo.features.definitions.library import resolve

    plan, node = resolve(library, service), f"service/{service.name}"
    consumers = downstream_consumers(discovery, [node])
    description: ServiceDescription = {
        "service": service.name,
        "owner": service.owner,
        "description": service.description,
        "clock": service.clock,
        "maxStaleness": service.max_staleness,
        "onStale": service.on_stale,
        "lag": service.lag,
        "fingerprint": plan.fingerprint,
        "keys": dict(plan.key_columns),
        "request": dict(plan.request_columns),
        "features": [
            {"column": output.column, "ref": output.ref, "dtype": output.dtype}
            for output in plan.outputs
        ],
        "madeOf": upstream_columns(discovery, node),
        "models": consumers["models"],
        "deployments": consumers["deployments"],
    }
    if plan.optional_columns:
        description["optionalEventId"] = plan.optional_columns
    return description


def _describe_source(discovery: DiscoveryContext, library: Library, name: str) -> SourceDescription:
    source = library.source(name)
    schema = source.schema or {}
    readers = _column_consumers(discovery, [f"column/{name}.{column}" for column in schema])
    description: SourceDescription = {
        "source": name,
        "table": source.table,
        "stream": source.stream,
        "owner": source.owner,
        "description": source.description,
        "columns": dict(schema),
        "features": readers["features"],
        "services": readers["services"],
        "models": readers["models"],
        "deployments": readers["deployments"],
    }
    if "derivedSources" in readers:
        description["derivedSources"] = readers["derivedSources"]
    if source.derived is not None:
        description["derived"] = describe_derivation(source.derived)
    return description


def _describe_column(discovery: DiscoveryContext, ref: str) -> ColumnDescription:
    """Describes a source column (by source or table name) or a request field."""
    prefix = ref.partition(".")[0]
    if prefix == "request":
        consumers = _column_consumers(discovery, [f"column/{ref}"])
        return {
            "column": ref,
            "features": consumers["features"],
            "services": consumers["services"],
            "models": consumers["models"],
            "deployments": consumers["deployments"],
        }
    sources = [a.split("/")[1] for a in discovery.index.addresses() if a.startswith("Source/")]
    column = _find_column(discovery, [prefix], ref) if prefix in sources else None
    if column is None or column[1] not in (column[0].schema or {}):
        column = _find_column(discovery, sources, ref) or column
    if column is None:
        prefix = ref.rpartition(".")[0]
        hint = did_you_mean(prefix, sources, "sources")
        raise NotFound(f"{ref!r} is not a column: source {prefix!r} not found", hint)
    source, name = column
    schema = source.schema or {}
    if name not in schema:
        hint = did_you_mean(name, schema, "columns")
        raise NotFound(f"source {source.name} has no column {name!r}", hint)
    return {
        "column": f"{source.name}.{name}",
        "dtype": schema[name],
        "table": source.table,
        **_column_consumers(discovery, [f"column/{source.name}.{name}"]),
    }


def _find_column(
    discovery: DiscoveryContext, names: Sequence[str], ref: str
) -> tuple[Source, str] | None:
    """Splits a reference into a source and a column name. Both names may contain dots."""
    sources = discovery.library([f"Source/{name}" for name in names]).sources()
    columns = [
        (source, ref.removeprefix(f"{prefix}."))
        for source in sources
        for prefix in (source.name, source.table)
        if ref.startswith(f"{prefix}.")
    ]
    return next(
        (candidate for candidate in columns if candidate[1] in (candidate[0].schema or {})),
        next(iter(columns), None),
    )


def _describe_model(discovery: DiscoveryContext, family: str) -> ModelInputsDescription:
    node = f"model/{family}"
    return {
        "model": family,
        "services": _names_of_kind("service", discovery.index.upstream_nodes(node)),
        "madeOf": upstream_columns(discovery, node),
        "deployments": downstream_consumers(discovery, [node])["deployments"],
    }


def _column_consumers(discovery: DiscoveryContext, nodes: Sequence[str]) -> ColumnReaders:
    """Returns the features that read any of the lineage nodes, and their consumers."""
    downstream_nodes = {
        downstream_node
        for node in nodes
        for downstream_node in discovery.index.downstream_nodes(node)
    }
    consumers: DefinitionUsers = downstream_consumers(discovery, nodes)
    readers: ColumnReaders = {
        "features": _feature_names(downstream_nodes),
        "services": consumers["services"],
        "models": consumers["models"],
        "deployments": consumers["deployments"],
    }
    if names := _names_of_kind("derivation", downstream_nodes):
        readers["derivedSources"] = [name.removesuffix(":*") for name in names]
    return readers


def upstream_columns(discovery: DiscoveryContext, node: str) -> list[str]:
    """Returns the columns and request fields upstream of a node, as ``source.column``."""
    return _names_of_kind("column", discovery.index.upstream_nodes(node))


def downstream_consumers(discovery: DiscoveryContext, nodes: Iterable[str]) -> FeatureUsage:
    """Returns the services, models and deployments downstream of any of the nodes."""
    downstream_nodes = {
        downstream_node
        for node in nodes
        for downstream_node in discovery.index.downstream_nodes(node)
    }
    return {
        "services": _names_of_kind("service", downstream_nodes),
        "models": _names_of_kind("model", downstream_nodes),
        "deployments": discovery.deployed(_names_of_kind("deployment", downstream_nodes)),
    }


def _feature_names(nodes: Iterable[str]) -> list[str]:
    """Returns the feature names among the nodes, excluding ``view:*`` group nodes."""
    return [name for name in _names_of_kind("feature", nodes) if not name.endswith(":*")]


def _names_of_kind(kind: str, nodes: Iterable[str]) -> list[str]:
    return sorted(node.removeprefix(f"{kind}/") for node in nodes if node.startswith(f"{kind}/"))
