"""The phases and stored state of hosted language models and their adapters."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass
from typing import Any

from tondo.app.catalog.resources import Resource, StoredResource
from tondo.app.errors import DefinitionError
from tondo.features.values.naming import did_you_mean

PENDING, STARTING, READY, DEGRADED, FAILED = "Pending", "Starting", "Ready", "Degraded", "Failed"
TEXT_ANSWER = "text"
"""The ``answer`` in the spec of a family of language models."""


@dataclass(frozen=True, slots=True)
class AdapterVersion:
    """A version of a fine-tuned model, and the digest of its package."""

    version: int
    digest: str


@dataclass(frozen=True, slots=True)
class AdapterState:
    """The versions of an adapter's route.

    ``checked_on`` identifies the server on which ``serving`` last passed its check.
    """

    family: str = ""
    serving: AdapterVersion | None = None
    previous: AdapterVersion | None = None
    checked_on: str = ""

    def data(self) -> dict[str, Any]:
        """Returns the ``detail`` of a status."""
        return asdict(self)


def adapter_state(adapter: StoredResource) -> AdapterState:
    """Reads the state from an adapter's status."""
    detail = adapter.status.detail

    def version(data: Mapping[str, Any] | None) -> AdapterVersion | None:
        return AdapterVersion(**data) if data else None

    if detail.get("family") != (family := adapter.resource.spec["family"]):
        return AdapterState(family)
    return AdapterState(
        family, version(detail["serving"]), version(detail["previous"]), detail["checked_on"]
    )


def check_language_models(resources: Iterable[Resource]) -> None:
    """Raises DefinitionError for an adapter without a base, or a family served the wrong way."""
    by_kind: dict[str, dict[str, Resource]] = {}
    for resource in resources:
        by_kind.setdefault(resource.kind, {})[resource.name] = resource
    bases, families = by_kind.get("LanguageModel", {}), by_kind.get("ModelFamily", {})
    text_families = {n for n, each in families.items() if each.spec.get("answer") == TEXT_ANSWER}
    for deployment in by_kind.get("Deployment", {}).values():
        if (family := deployment.spec["family"]) in text_families:
            raise DefinitionError(
                f"{deployment.address}: {family} is a language model, which the gateway serves",
                "Use kind: Adapter, with family and base.",
            )
    for adapter in by_kind.get("Adapter", {}).values():
        if (base := adapter.spec["base"]) not in bases:
            raise DefinitionError(
                f"{adapter.address}: the language model {base!r} was not found",
                did_you_mean(base, bases, "language models")
                if bases
                else f"An operator can start it: tondo llm serve MODEL --name {base}",
            )
        if adapter.name in bases:
            raise DefinitionError(
                f"{adapter.address} has the name of a language model", "Rename one of them."
            )
        if (family := adapter.spec["family"]) not in text_families:
            raise DefinitionError(
                f"{adapter.address}: {family} is not a family of language models",
                'Name a model that has framework="language", and apply its project.',
            )
