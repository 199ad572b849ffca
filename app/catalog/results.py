"""API response types for resources, events and changes. Timestamps are RFC 3339 in UTC."""

from typing import Any, NotRequired, TypedDict

from pydantic import ConfigDict, with_config

from tondo.features.findings.finding import FindingData


class ResourceMetadata(TypedDict):
    """A resource's metadata. ``origin`` is its source file, if it was applied locally."""

    name: str
    project: str
    owner: str
    description: str
    labels: dict[str, str]
    origin: str
    fingerprint: str
    generation: int
    resourceVersion: int
    createdAt: str
    updatedAt: str


class ResourceCondition(TypedDict):
    """A status condition, such as ``Ready``."""

    type: str
    status: bool
    reason: str
    message: str
    operatorMessage: str
    hint: str
    lastTransitionTime: str | None


@with_config(ConfigDict(extra="allow"))
class ResourceStatus(TypedDict):
    """A resource's observed state. Each kind adds its own keys."""

    observedGeneration: int
    phase: str
    conditions: list[ResourceCondition]


class ResourceDocument(TypedDict):
    """A resource in ``tondo get -o json`` format. The ``spec`` fields depend on the kind."""

    apiVersion: str
    kind: str
    metadata: ResourceMetadata
    spec: dict[str, Any]
    status: ResourceStatus


class FieldDifference(TypedDict):
    """A changed field. ``old`` or ``new`` is null if that value is missing or empty."""

    field: str
    old: Any
    new: Any


_PhaseChange = TypedDict("_PhaseChange", {"from": str, "to": str}, total=False)


@with_config(ConfigDict(extra="allow"))
class ResourceEvent(_PhaseChange):
    """An entry in the history of a resource. The optional keys depend on the ``action``."""

    at: str
    action: str
    actor: str
    generation: int
    fingerprint: NotRequired[str]
    project: NotRequired[str]
    order: NotRequired[str]
    reason: NotRequired[str]
    fields: NotRequired[list[FieldDifference]]


class ResourceAction(TypedDict):
    """The action on a resource: ``create``, ``meaning``, ``text``, ``delete`` or ``unchanged``."""

    action: str
    kind: str
    name: str


class ResourceChange(ResourceAction):
    """A change to a resource, with its fingerprints ``before`` and ``after``."""

    before: str
    after: str
    consequences: list[str]


class ResourceDiff(ResourceAction):
    """A resource's changed fields, nested definitions (``parts``) and functions (``code``)."""

    fields: list[FieldDifference]
    parts: list[str]
    code: NotRequired[list[str]]


class ChangeSet(TypedDict):
    """Planned or applied changes, with a count per action.

    Plans include the catalog's ``position``. Pass it to ``POST /apply`` as ``plannedAt``.
    """

    changes: list[ResourceChange]
    counts: dict[str, int]
    findings: list[FindingData]
    position: NotRequired[int]


class DerivationFields(TypedDict):
    """How a source is derived: by ``sql``, or by a ``function`` whose code has this ``digest``.

    ``inputs`` maps the names in the code to sources. ``memory`` is in bytes.
    """

    inputs: dict[str, str]
    sql: NotRequired[str]
    function: NotRequired[str]
    digest: NotRequired[str]
    lookback: NotRequired[str]
    timeLimit: NotRequired[str]
    memory: NotRequired[int]
