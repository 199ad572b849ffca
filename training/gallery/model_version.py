"""The model registry's record types: immutable model versions and alias changes."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field, fields
from typing import Any

from tondo.features.errors import BadInput, Conflict, DamagedData
from tondo.training.definition.metric_names import is_rising
from tondo.training.results import ModelInputs, ModelOrigin

_DIGEST_PATTERN = re.compile(r"[0-9a-f]{64}")
_FAMILY_PATTERN = re.compile(r"[a-z0-9_]+(\.[a-z0-9_]+)*")
_ALIAS_PATTERN = re.compile(r"[a-z][a-z0-9_-]*")
_MAX_VERSION_DIGITS = 18
"""The maximum number of digits in a version number, so that it fits in 64 bits."""


@dataclass(frozen=True, slots=True)
class Metric:
    """A metric value for a model version, measured on a split or a segment.

    ``value`` is None if the metric is undefined, like the AUC of a single class.
    """

    name: str
    value: float | None
    split: str = "test"
    segment: str = ""


@dataclass(frozen=True, slots=True)
class Lineage:
    """A model version's provenance: code, data, features, parents and environment.

    ``snapshots`` maps lake tables to snapshot IDs, and ``features`` maps views to fingerprints.
    ``origin`` identifies the source version if it was imported from another installation.
    """

    run_id: str = ""
    code_digest: str = ""
    commit: str = ""
    dirty: bool = False
    parameters: Mapping[str, Any] = field(default_factory=dict)
    training_set: str = ""
    snapshots: Mapping[str, int] = field(default_factory=dict)
    features: Mapping[str, str] = field(default_factory=dict)
    parents: tuple[int, ...] = ()
    environment: Mapping[str, str] = field(default_factory=dict)
    origin: ModelOrigin = field(default_factory=ModelOrigin)


@dataclass(frozen=True, slots=True)
class ModelVersion:
    """A version of a model family. All timestamps are UTC µs.

    Only ``labels`` and ``pruned_at`` can change after registration.

    Attributes:
        digest: The package's content digest.
        inputs: The inputs that a request must contain.
        profile: The measured cost of a prediction.
        version: The version number, or 0 for an unregistered draft.
        evaluation: The digest of the evaluation page's data; empty in release 0.1.
        pruned_at: When the package was deleted, or None.
    """

    family: str
    digest: str
    service: str
    metrics: tuple[Metric, ...] = ()
    primary_metric: str = ""
    lineage: Lineage = field(default_factory=Lineage)
    framework: str = ""
    runtime: str = ""
    inputs: ModelInputs = field(default_factory=ModelInputs)
    profile: Mapping[str, float] = field(default_factory=dict)
    owner: str = ""
    description: str = ""
    expires_at: int | None = None
    version: int = 0
    created_at: int = 0
    evaluation: str = ""
    labels: Mapping[str, str] = field(default_factory=dict)
    pruned_at: int | None = None

    @property
    def name(self) -> str:
        """The version's full name, ``family:version``."""
        return f"{self.family}:{self.version}"

    @property
    def target(self) -> str:
        """The training label's definition, or "" for versions created by older releases."""
        return str(self.inputs.get("label", ""))

    @property
    def started_from(self) -> str:
        """The name of the version in this installation whose training it continued, or ""."""
        return "" if self.lineage.origin else str(self.lineage.parameters.get("start_from", ""))

    @property
    def parent_names(self) -> list[str]:
        """The versions that it was made from. That of a warm start may be in another family."""
        names = (f"{self.family}:{number}" for number in self.lineage.parents)
        return [*dict.fromkeys(filter(None, (self.started_from, *names)))]

    def package(self, part: str = "") -> str:
        """Returns the address of the package, or of a part such as the ``item`` tower."""
        return f"{self.digest}/{part}" if part else self.digest

    def metric(self, name: str, split: str = "test", segment: str = "") -> float | None:
        """Returns a metric's value, or None if it was not measured."""
        key = (name, split, segment)
        return next((m.value for m in self.metrics if (m.name, m.split, m.segment) == key), None)

    def is_higher_better(self, name: str) -> bool:
        """Whether one of the version's metrics improves as it rises. Runs no project code."""
        return self.inputs.get("better", {}).get(name) == "higher" or is_rising(name)

    @property
    def primary(self) -> float | None:
        """The primary metric on the test split."""
        return self.metric(self.primary_metric)


@dataclass(frozen=True, slots=True)
class AliasMove:
    """A change to the version that an alias points to.

    ``previous`` is None if the alias was created, and ``to`` is None if it was removed.
    """

    family: str
    alias: str
    to: int | None
    previous: int | None
    at: int
    actor: str = ""
    reason: str = ""


def check_not_pruned(version: ModelVersion) -> None:
    """Raises Conflict if a version's package has been pruned."""
    if version.pruned_at is not None:
        raise Conflict(
            f"the package of {version.name} was pruned; only its metadata remains",
            f"Use another version, or rebuild this one: tondo models rebuild {version.name}",
        )


def check_draft(draft: ModelVersion) -> None:
    """Raises BadInput for a draft that cannot be registered."""
    if draft.version:
        raise BadInput(
            f"draft {draft.name} already has a version number",
            "Leave version at 0; the registry sets it.",
        )
    if draft.labels or draft.pruned_at is not None:
        raise BadInput("a draft cannot have labels", "Label the version once it is registered.")
    if not _FAMILY_PATTERN.fullmatch(draft.family):
        raise BadInput(
            f"{draft.family!r} is not a valid model family",
            "Use a lowercase name of the form project.problem.",
        )
    if not _DIGEST_PATTERN.fullmatch(draft.digest):
        raise BadInput(
            f"{draft.family}: {draft.digest!r} is not a package digest",
            "Store the package first, then pass its SHA-256 digest.",
        )


def check_alias(alias: str) -> None:
    """Raises BadInput if a name is not a valid alias."""
    if not _ALIAS_PATTERN.fullmatch(alias):
        raise BadInput(
            f"{alias!r} is not a valid alias",
            "Use lower-case letters, digits, - and _, and start with a letter.",
        )


def read_reference(text: str) -> tuple[str, int | str | None]:
    """Parses a model reference into a family and an optional number or alias. Raises BadInput."""
    family, at_sign, alias = text.partition("@")
    if at_sign and family and alias:
        return family, alias
    family, colon, number = text.partition(":")
    if (
        not family
        or at_sign
        or (colon and not (number.isdecimal() and len(number) <= _MAX_VERSION_DIGITS))
    ):
        raise BadInput(
            f"{text!r} is not a valid model reference",
            "Use FAMILY, FAMILY:VERSION or FAMILY@ALIAS, e.g. flights.arrival_delay@champion.",
        )
    return family, int(number) if colon else None


def to_data(record: ModelVersion | AliasMove) -> dict[str, Any]:
    """Serializes a version or alias move for ``from_data`` or ``move_from_data``."""
    data = _shallow_dict(record)
    if isinstance(record, ModelVersion):
        data["metrics"] = [_shallow_dict(metric) for metric in record.metrics]
        parents = list(record.lineage.parents)
        data["lineage"] = {**_shallow_dict(record.lineage), "parents": parents}
    return data


def _shallow_dict(record: ModelVersion | AliasMove | Lineage | Metric) -> dict[str, Any]:
    """Returns a shallow dict of fields; the deep copies in ``asdict`` take milliseconds."""
    return {name: getattr(record, name) for name in record.__slots__}


def from_data(data: Mapping[str, Any]) -> ModelVersion:
    """Deserializes a model version. Raises DamagedData if the data is invalid."""
    try:
        metrics = tuple(Metric(**metric) for metric in data["metrics"])
        parents = tuple(data["lineage"]["parents"])
        lineage = Lineage(**{**data["lineage"], "parents": parents})
        return ModelVersion(**{**data, "metrics": metrics, "lineage": lineage})
    except (KeyError, TypeError) as error:
        raise DamagedData(f"invalid stored model version: {error}") from error


def move_from_data(data: Mapping[str, Any]) -> AliasMove:
    """Deserializes an alias move. Raises DamagedData if the data is invalid."""
    try:
        return AliasMove(**{field.name: data[field.name] for field in fields(AliasMove)})
    except (KeyError, TypeError) as error:
        raise DamagedData(f"invalid stored alias move: {error}") from error
