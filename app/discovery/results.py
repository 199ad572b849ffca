"""Results of searching and describing features, and their lineage.

Descriptions are final, so that type checkers narrow a ``Description`` by ``"key" in description``.
"""

from typing import NotRequired, final

from typing_extensions import TypedDict

from tondo.app.data.results.statistics import LatestStatistics


class ListedFeature(TypedDict):
    """A feature; ``window``, ``hop`` and ``ttl`` are in µs, or null if it has none."""

    ref: str
    view: str
    feature: str
    dtype: str
    entity: str
    source: str
    owner: str
    expression: str
    columns: list[str]
    window: int | None
    hop: int | None
    ttl: int | None
    tags: list[str]
    description: str
    deprecated: str


class FeatureMatches(TypedDict):
    """A page of the ``total`` matches; if there are none, ``meant`` may suggest a spelling."""

    features: list[ListedFeature]
    total: int
    meant: str
    remarks: list[str]


class DependentDeployment(TypedDict):
    """A deployment that depends on a definition. ``version`` is null if it is not serving."""

    name: str
    model: str
    version: int | None


class _Description(TypedDict):
    usersElsewhere: NotRequired[int]


class DefinitionUsers(_Description):
    """The services, models and deployments that depend on a definition, directly or not."""

    services: list[str]
    models: list[str]
    deployments: list[DependentDeployment]


class FeatureUsage(DefinitionUsers):
    """The users of features, and their statistics if any were computed."""

    statistics: NotRequired[LatestStatistics]


@final
class FeatureDescription(ListedFeature, FeatureUsage):
    """A feature, its input columns (``madeOf``) and the ``features`` derived from it."""

    fingerprint: str
    madeOf: list[str]
    features: list[str]


class ViewEntity(TypedDict):
    """The entity of a view, with its key columns."""

    name: str
    keys: list[str]


class ViewSource(TypedDict):
    """The source of a view; ``stream`` is null for a batch source."""

    name: str
    table: str
    stream: str | None


class ViewInputs(TypedDict, total=False):
    """A view's inputs: ``request`` for a request view, the other keys for a feature view."""

    entity: ViewEntity
    source: ViewSource
    ttl: int | None
    deprecated: str
    request: dict[str, str]


@final
class ViewDescription(ViewInputs, FeatureUsage):
    """A feature view with its entity, source and ``ttl`` (µs), or a view of ``request`` fields."""

    view: str
    kind: str
    fingerprint: str
    owner: str
    description: str
    tags: list[str]
    features: list[ListedFeature]


class ServiceFeature(TypedDict):
    """A feature of a service, with the name of its output column."""

    column: str
    ref: str
    dtype: str


@final
class ServiceDescription(_Description):
    """A feature service; ``lag`` and ``maxStaleness`` are in µs, and null means no limit."""

    service: str
    owner: str
    description: str
    clock: str
    maxStaleness: int | None
    onStale: str
    lag: int
    fingerprint: str
    keys: dict[str, str]
    request: dict[str, str]
    features: list[ServiceFeature]
    madeOf: list[str]
    models: list[str]
    deployments: list[DependentDeployment]


class ColumnReaders(DefinitionUsers):
    """The features that read some columns, and their users."""

    features: list[str]


@final
class SourceDescription(ColumnReaders):
    """A source with the types of its ``columns``, and the ``features`` that read them."""

    source: str
    table: str
    stream: str | None
    owner: str
    description: str
    columns: dict[str, str]


@final
class ColumnDescription(ColumnReaders):
    """A column of a source, or a request field, which has no ``dtype`` and ``table``."""

    column: str
    dtype: NotRequired[str]
    table: NotRequired[str]


@final
class ModelInputsDescription(_Description):
    """A model family with the services and columns that it depends on, and its deployments."""

    model: str
    services: list[str]
    madeOf: list[str]
    deployments: list[DependentDeployment]


Description = (
    FeatureDescription
    | ViewDescription
    | ServiceDescription
    | SourceDescription
    | ColumnDescription
    | ModelInputsDescription
)


class LineageNode(TypedDict):
    """A node with the id ``thing``; ``depth`` is its layer, from 0 for columns."""

    thing: str
    kind: str
    name: str
    depth: int


LineageLink = TypedDict("LineageLink", {"from": str, "to": str})
LineageLink.__doc__ = "An edge between two node ids, in the direction in which data flows."


class LineageGraph(TypedDict):
    """Everything upstream and downstream of a node; ``hidden`` counts nodes you cannot access."""

    of: str
    things: list[LineageNode]
    links: list[LineageLink]
    hidden: int
