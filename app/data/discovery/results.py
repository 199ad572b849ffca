"""Result types for feature search, descriptions and lineage.

The description types are ``@final`` so that ``"key" in description`` narrows the union.
"""

from typing import NotRequired, TypedDict, final

from tondo.app.catalog.results import DerivationFields
from tondo.app.data.features import DerivedTableState, LatestStatistics
from tondo.app.projects.user_code import StoredCode
from tondo.features.findings.finding import FindingData


class ListedFeature(TypedDict):
    """A feature's metadata. ``window``, ``hop`` and ``ttl`` are in µs, or null if not set."""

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
    """A page of search results and the total number of matches.

    If nothing matched, ``meant`` may contain a spelling correction.
    """

    features: list[ListedFeature]
    total: int
    meant: str
    findings: list[FindingData]


class DependentDeployment(TypedDict):
    """A deployment that depends on a definition. ``version`` is null if it is not serving."""

    name: str
    model: str
    version: int | None


class _Description(TypedDict):
    usersElsewhere: NotRequired[int]
    code: NotRequired[list[StoredCode]]


class DefinitionUsers(_Description):
    """The services, models and deployments that directly or indirectly use a definition."""

    services: list[str]
    models: list[str]
    deployments: list[DependentDeployment]


class FeatureUsage(DefinitionUsers):
    """The consumers of a feature or view, and its statistics if they have been computed."""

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
    """A view's inputs.

    Request views only set ``request``. Feature views set all of the other fields.
    """

    entity: ViewEntity
    source: ViewSource
    ttl: int | None
    deprecated: str
    request: dict[str, str]


@final
class ViewDescription(ViewInputs, FeatureUsage):
    """The description of a feature view or request view. ``ttl`` is in µs."""

    view: str
    kind: str
    fingerprint: str
    owner: str
    description: str
    tags: list[str]
    features: list[ListedFeature]


class ServiceFeature(TypedDict):
    """A feature in a service, and the name of its output column."""

    column: str
    ref: str
    dtype: str


@final
class ServiceDescription(_Description):
    """The description of a feature service.

    ``lag`` and ``maxStaleness`` are in µs. ``maxStaleness`` is null if staleness is not limited.
    """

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
    optionalEventId: NotRequired[dict[str, str]]
    features: list[ServiceFeature]
    madeOf: list[str]
    models: list[str]
    deployments: list[DependentDeployment]


class ColumnReaders(DefinitionUsers):
    """The features that read a set of columns, and the consumers of those features."""

    features: list[str]
    derivedSources: NotRequired[list[str]]


@final
class SourceDescription(ColumnReaders):
    """The description of a source, including its schema and the features that read it."""

    source: str
    table: str
    stream: str | None
    owner: str
    description: str
    columns: dict[str, str]
    derived: NotRequired[DerivationFields]
    state: NotRequired[DerivedTableState]


@final
class ColumnDescription(ColumnReaders):
    """Describes a source column or request field. Only columns have ``dtype`` and ``table``."""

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
    """A lineage graph node. ``thing`` is its id, and ``depth`` is its layer (0 for columns)."""

    thing: str
    kind: str
    name: str
    depth: int


LineageLink = TypedDict("LineageLink", {"from": str, "to": str})
LineageLink.__doc__ = "A directed edge from an upstream node id to a downstream node id."


class LineageGraph(TypedDict):
    """The graph of a node's upstream and downstream dependencies.

    ``hidden`` is the number of nodes that were omitted because the caller cannot access them.
    """

    of: str
    things: list[LineageNode]
    links: list[LineageLink]
    hidden: int
