"""The resource data model, and parsing of resources from YAML, JSON and Python definitions."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property, lru_cache
from typing import Any

import yaml

from tondo.app.catalog.bare_numbers import check_bare_numbers
from tondo.app.catalog.kinds import KINDS, unknown_kind_error
from tondo.app.catalog.specs import SPEC_TYPES, invalid_field_path, readable_spec, validate_spec
from tondo.app.catalog.yaml_locations import YamlDocument, read_documents
from tondo.app.errors import BadInput, DefinitionError
from tondo.app.row_values import redact_row_values
from tondo.features.definitions.comparison import semantic_data
from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.fingerprint import Computed, fingerprint_of
from tondo.features.definitions.serial import to_canonical_json, to_data
from tondo.features.definitions.sources import Entity, Source
from tondo.features.definitions.views import Definition, FeatureService, FeatureView, RequestView
from tondo.features.values.naming import did_you_mean
from tondo.features.values.yaml_text import parse_unquoted, unquoted_to_strings

API_VERSION = "tondo/v1"
DEFINITIONS: Mapping[str, type] = {
    "Entity": Entity,
    "FeatureService": FeatureService,
    "FeatureView": FeatureView,
    "RequestView": RequestView,
    "Source": Source,
}
YAML_KINDS = (
    *("Adapter", "Chain", "Deployment", "Experiment", "LanguageModel", "Monitor", "Project"),
    *("Quota", "Rule", "Schedule"),
)
_YAML_KINDS_HINT = f"Use one of these kinds: {', '.join(YAML_KINDS)}."
_NAME_PATTERN = re.compile(r"[A-Za-z0-9]([A-Za-z0-9_.-]*[A-Za-z0-9])?")
_SHARED_FORMS = ("derived_source", "keyed_view", "source", "view")
_TOP_LEVEL_FIELDS = frozenset({"apiVersion", "kind", "metadata", "spec"})
_METADATA_FIELDS = frozenset({"name", "owner", "description", "labels", "project"})
_PLATFORM_METADATA = frozenset(
    {"createdAt", "fingerprint", "generation", "origin", "resourceVersion", "updatedAt"}
)
"""Read-only metadata fields set by the platform."""


class _ParsedOnce:
    """A slot for the parsed definition. Unlike a field, it is not compared, copied or stored."""

    __slots__ = ("__weakref__", "_parsed")


@dataclass(frozen=True, slots=True)
class Resource(_ParsedOnce):
    """A resource's desired state: its kind, name, spec and metadata.

    For feature definitions, ``spec`` is ``{"definition": data}``. ``origin`` is the path of the
    source file.
    """

    kind: str
    name: str
    spec: Mapping[str, Any]
    owner: str = ""
    description: str = ""
    labels: Mapping[str, str] = field(default_factory=dict)
    project: str = ""
    origin: str = ""

    @property
    def address(self) -> str:
        """The resource's address, ``Kind/name``."""
        return f"{self.kind}/{self.name}"

    @property
    def definition(self) -> Definition | None:
        """The parsed feature definition, or None for other resource kinds."""
        parsed = self._parse()
        return None if parsed is None else parsed.definition

    def _parse(self) -> _Parsed | None:
        parsed: _Parsed | None = getattr(self, "_parsed", None)
        if parsed is None and self.kind in DEFINITIONS and (data := self.spec.get("definition")):
            parsed = _parse_definition(_DefinitionData(repr(data), data))
            object.__setattr__(self, "_parsed", parsed)
        return parsed

    @property
    def fingerprint(self) -> str:
        """A 12-digit hex hash of the resource's spec, ignoring metadata."""
        parsed = self._parse()
        return fingerprint_of(dict(self.spec)) if parsed is None else parsed.fingerprint

    def is_equivalent_to(self, other: Resource) -> bool:
        """Whether the two resources are equivalent, ignoring metadata."""
        if (parsed := self._parse()) is not None and parsed is other._parse():
            return True
        return self._semantic_key() == other._semantic_key()

    def is_identical_to(self, other: Resource) -> bool:
        """Whether the two resources are identical, including metadata."""
        return self._full_key() == other._full_key()

    def _semantic_key(self) -> bytes:
        return to_canonical_json(semantic_data(self.definition or self._spec_with_defaults()))

    def _full_key(self) -> bytes:
        metadata = [self.owner, self.description, dict(self.labels), self.project, self.origin]
        return to_canonical_json([self._spec_with_defaults(), *metadata])

    def _spec_with_defaults(self) -> dict[str, Any]:
        """Returns the spec with defaults for fields that were introduced after it was stored."""
        spec_type = SPEC_TYPES.get(self.kind)
        if spec_type is None or spec_type.model_fields.keys() <= self.spec.keys():
            return dict(self.spec)
        return validate_spec(self.kind, self.name, self.spec)


def is_same_except_origin(resource: Resource, other: Resource) -> bool:
    """Whether two resources are identical apart from their file path."""
    return replace(resource, origin=other.origin).is_identical_to(other)


@dataclass(frozen=True, slots=True)
class StatusCondition:
    """A status condition, with separate messages for the resource owner and the operator.

    ``at`` is the last transition time (UTC µs).
    """

    type: str
    status: bool
    reason: str
    message: str
    operator_message: str = ""
    hint: str = ""
    at: int = 0

    def __post_init__(self) -> None:
        # Redact here rather than in the catalog, so that a status round-trips unchanged.
        object.__setattr__(self, "message", redact_row_values(self.message))
        object.__setattr__(self, "operator_message", redact_row_values(self.operator_message))

    def with_transition_time(self, previous_status: Status, now: int) -> StatusCondition:
        """Returns a copy of this condition with its last transition time set.

        The time is ``now``, unless the status and reason are the same as in ``previous_status``.
        """
        old_condition = previous_status.condition(self.type)
        is_unchanged = old_condition is not None and (
            old_condition.status,
            old_condition.reason,
        ) == (self.status, self.reason)
        return replace(
            self, at=old_condition.at if is_unchanged and old_condition is not None else now
        )


@dataclass(frozen=True, slots=True)
class Status:
    """A resource's observed state. Only the platform writes it."""

    observed_generation: int = 0
    phase: str = ""
    conditions: tuple[StatusCondition, ...] = ()
    detail: Mapping[str, Any] = field(default_factory=dict)

    def condition(self, type: str) -> StatusCondition | None:
        """Returns the condition with the given type, or None."""
        return next((c for c in self.conditions if c.type == type), None)

    def merge_conditions(
        self, now: int, *conditions: StatusCondition
    ) -> tuple[StatusCondition, ...]:
        """Returns the current conditions merged with ``conditions``, which are stamped ``now``."""
        existing_by_type = {condition.type: condition for condition in self.conditions}
        new_by_type = {condition.type: replace(condition, at=now) for condition in conditions}
        return tuple((existing_by_type | new_by_type).values())


@dataclass(frozen=True, slots=True)
class StoredResource:
    """A resource with its catalog metadata and status.

    ``generation`` counts semantic changes and ``version`` counts all changes. Times are UTC µs.
    """

    resource: Resource
    generation: int
    version: int
    created_at: int
    updated_at: int
    status: Status = field(default_factory=Status)


@dataclass(frozen=True, slots=True)
class _DefinitionData:
    """A hashable wrapper around a serialized definition, used as a cache key."""

    text: str
    data: Any = field(compare=False)


@dataclass(frozen=True)
class _Parsed:
    definition: Definition

    @cached_property
    def fingerprint(self) -> str:
        definition = self.definition
        return (
            definition.fingerprint
            if isinstance(definition, Computed)
            else fingerprint_of(definition)
        )


@lru_cache(maxsize=8_192)
def _parse_definition(key: _DefinitionData) -> _Parsed:
    """Parses a definition. Cached because validation is slow and planning repeats it often."""
    return _Parsed(from_data(key.data, _parse_part))


def _parse_part(data: Any) -> Any:
    """Shares the views and sources inside a definition with their own resources."""
    if isinstance(data, dict) and data.get("is") in _SHARED_FORMS:
        return _parse_definition(_DefinitionData(repr(data), data)).definition
    return from_data(data, _parse_part)


def resource_from_definition(definition: Definition, origin: str = "") -> Resource:
    """Wraps a feature definition in a resource."""
    return Resource(
        kind=type(definition).__name__,
        name=definition.name,
        spec={"definition": to_data(definition)},
        owner=getattr(definition, "owner", ""),
        description=definition.description,
        origin=origin,
    )


def make(kind: str, name: str, spec: Mapping[str, Any], **metadata: Any) -> Resource:
    """Creates and validates a resource that is not a feature definition. Raises BadInput."""
    if kind not in SPEC_TYPES:
        raise unknown_kind_error(kind)
    if not _NAME_PATTERN.fullmatch(name):
        message = f"{kind}: {name!r} is not a valid name"
        raise BadInput(message, "Use letters, digits, '.', '_' and '-'.")
    valid_spec = validate_spec(kind, name, spec)
    check_bare_numbers(
        f"{kind}/{name}: spec", parse_unquoted(dict(spec)), readable_spec(kind, valid_spec)
    )
    return Resource(kind, name, valid_spec, **metadata)


def read_yaml(text: str, location: str) -> list[Resource]:
    """Parses one resource per YAML document. Raises BadInput with the error's location."""
    documents = read_documents(text, location)
    for document in documents:
        _check_top_level(document)
    return [_parse_resource(str(document.data.get("kind")), document) for document in documents]


def read_document(data: Any, location: str) -> Resource:
    """Parses a resource from a document in the format of ``tondo get -o json``.

    Fields added by the platform are ignored. Raises BadInput with the error's location.
    """
    document = YamlDocument(location, _strip_platform_fields(data), yaml.ScalarNode("", ""))
    _check_top_level(document)
    kind = str(data.get("kind"))
    if kind not in DEFINITIONS:
        return _parse_resource(kind, document, (*YAML_KINDS, "ModelFamily"))
    metadata = _parse_metadata(kind, document)
    definition = _try_parse_definition(data.get("spec"))
    if type(definition).__name__ != kind or definition.name != metadata["name"]:
        message = f"{location}: the spec does not define {kind}/{metadata['name']}"
        raise BadInput(message, "Use the same format as the output of `tondo get -o json`.")
    overrides = {name: metadata[name] for name in ("labels", "project") if metadata.get(name)}
    return replace(resource_from_definition(definition), **overrides)


def _strip_platform_fields(data: Any) -> Any:
    if not isinstance(data, Mapping) or not isinstance(data.get("metadata"), Mapping):
        return data
    metadata = {
        name: value for name, value in data["metadata"].items() if name not in _PLATFORM_METADATA
    }
    return {**{name: data[name] for name in data if name != "status"}, "metadata": metadata}


def _try_parse_definition(data: Any) -> Any:
    """Parses untrusted data as a definition, or returns None if the data is malformed.

    Raises DefinitionError if the data is well-formed but the definition is invalid.
    """
    try:
        return from_data(data)
    except DefinitionError:
        raise
    except Exception:  # malformed data can raise any exception
        return None


def _check_top_level(document: YamlDocument) -> None:
    data = document.data
    if not isinstance(data, Mapping):
        message = f"{document.place()}: a resource must be a mapping"
        raise BadInput(message, "Start with apiVersion: tondo/v1.")
    if data.get("apiVersion") != API_VERSION:
        location = document.place("apiVersion")
        message = f"{location}: apiVersion is {data.get('apiVersion')!r}"
        raise BadInput(message, f"Set apiVersion to {API_VERSION}.")
    unknown_fields = [key for key in data if key not in _TOP_LEVEL_FIELDS]
    if unknown_fields:
        raise BadInput(
            f"{document.place(unknown_fields[0])}: unknown top-level field {unknown_fields[0]!r}",
            "Use apiVersion, kind, metadata and spec. The status field is read-only.",
        )


def _parse_metadata(kind: str, document: YamlDocument) -> Mapping[str, Any]:
    """Validates and returns a document's metadata. Values must be strings or empty."""
    metadata = unquoted_to_strings(document.data.get("metadata") or {})
    if not isinstance(metadata, Mapping) or not isinstance(metadata.get("name"), str):
        location = document.place("metadata", "name")
        raise BadInput(f"{location}: {kind} has no metadata.name", "Add metadata.name.")
    for key, value in metadata.items():
        location = document.place("metadata", key)
        if key not in _METADATA_FIELDS:
            hint = did_you_mean(str(key), _METADATA_FIELDS, "fields")
            raise BadInput(f"{location}: unknown field metadata.{key}", hint)
        if key == "labels" and value is not None:
            _check_labels(value, document)
        elif not isinstance(value, str | None):
            raise BadInput(
                f"{location}: metadata.{key} must be a string, got {value!r}", "Quote the value."
            )
    return metadata


def _parse_resource(
    kind: str, document: YamlDocument, kinds: Sequence[str] = YAML_KINDS
) -> Resource:
    spec = document.data.get("spec")
    spec = {} if spec is None else spec
    if kind not in kinds:
        raise _unsupported_kind_error(kind, document.place("kind"))
    metadata = _parse_metadata(kind, document)
    if not isinstance(spec, Mapping) or not all(isinstance(key, str) for key in spec):
        location = document.place("spec")
        raise BadInput(f"{location}: {kind} spec must be a mapping with string keys", _SPEC_HINT)
    attributes = {
        key: value for key, value in metadata.items() if key != "name" and value is not None
    }
    attributes.setdefault("owner", unquoted_to_strings(spec.get("owner") or ""))
    try:
        return make(kind, metadata["name"], spec, **attributes, origin=document.file)
    except BadInput as error:
        field = invalid_field_path(error)
        path = ("metadata", "name") if field is None else ("spec", *field)
        raise BadInput(f"{document.place(*path)}: {error.what}", error.hint) from None


_SPEC_HINT = "Example: spec: {tier: 2}."


def _check_labels(labels: Any, document: YamlDocument) -> None:
    for key, value in labels.items() if isinstance(labels, Mapping) else [(None, labels)]:
        if not (isinstance(key, str) and isinstance(value, str)):
            location = document.place("metadata", "labels", key)
            raise BadInput(
                f"{location}: metadata.labels must map strings to strings, got {value!r}",
                'Example: labels: {team: eta, year: "2013"}.',
            )


def _unsupported_kind_error(kind: str, location: str) -> BadInput:
    if kind in DEFINITIONS:
        message = f"{location}: {kind} cannot be defined in YAML"
        return BadInput(message, "Define it in definitions.py.")
    if kind in KINDS:
        return BadInput(
            f"{location}: {kind} resources can only be created by the platform", _YAML_KINDS_HINT
        )
    return unknown_kind_error(kind, f"{location}: ")


DEFAULT_MONITOR_LABELS = {"made-by": "platform"}


def is_default_monitor(resource: Resource) -> bool:
    """Whether the resource is a monitor created by the platform rather than by a project."""
    return resource.kind == "Monitor" and DEFAULT_MONITOR_LABELS.items() <= resource.labels.items()
