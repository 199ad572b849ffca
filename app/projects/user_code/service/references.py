"""Finds the code in serialized definitions: Python functions and queries."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from tondo.app.catalog.resources import Resource

FUNCTION, CAPTURED, QUERY, MODEL = "python_function", "captured_function", "select", "model"
_CODE_KINDS = (FUNCTION, CAPTURED, QUERY)
_DEFINITION_KINDS = ("view", "keyed_view", "request_view", "source", "derived_source")
Node = Mapping[str, Any]


@dataclass(frozen=True, slots=True)
class CodeReference:
    """A function, a query or a model's files, as stored in a resource."""

    node: Node

    @property
    def kind(self) -> str:
        """FUNCTION, CAPTURED, QUERY or MODEL."""
        return str(self.node["is"])

    @property
    def digest(self) -> str:
        """The digest of a function's bundle, or of a query's text."""
        if self.kind == QUERY:
            return hashlib.sha256(ascii(self.node.get("sql")).encode()).hexdigest()
        return str(self.node.get("digest"))

    @property
    def key(self) -> tuple[str, str]:
        """Identifies the code, whatever its name, inputs and limits."""
        return self.kind, self.digest

    @property
    def label(self) -> str:
        """Names the code in a message."""
        labels = {QUERY: "the SQL query", MODEL: "the model's files"}
        return labels.get(self.kind, f"function {self.node.get('name')}")


def find_code(data: Any, skip: Callable[[Node], bool] = lambda _: False) -> list[CodeReference]:
    """Returns the distinct code in serialized data, except in the views and sources to ``skip``."""
    text = repr(data)  # much faster than the walk, and most definitions have no code
    if not any(repr(kind) in text for kind in _CODE_KINDS):
        return []
    return list({(each.key, each.label): each for each in _walk(data, skip)}.values())


def resource_code(
    resource: Resource | None, skip: Callable[[Node], bool] = lambda _: True
) -> list[CodeReference]:
    """Returns a resource's code, by default without that of the definitions nested in it."""
    if resource and resource.kind == "ModelFamily":
        code, used = resource.spec.get("code"), resource.spec.get("definition", {}).get("code", {})
        return [CodeReference({"is": MODEL, "used": used, **code})] if code else []
    if resource and resource.kind == "Schedule":
        return find_code(resource.spec.get("code"))
    definition = resource.spec.get("definition", {}) if resource else {}
    return find_code(list(definition.values()), skip)


def bundle_digests(references: Iterable[CodeReference]) -> set[str]:
    """Returns the digests of the references that have a bundle."""
    return {reference.digest for reference in references if reference.kind != QUERY}


def _walk(data: Any, skip: Callable[[Node], bool]) -> Iterator[CodeReference]:
    if isinstance(data, Mapping):
        if data.get("is") in _DEFINITION_KINDS and skip(data):
            return
        if data.get("is") in _CODE_KINDS:
            yield CodeReference(data)
        data = list(data.values())
    for child in data if isinstance(data, list | tuple) else ():
        yield from _walk(child, skip)
