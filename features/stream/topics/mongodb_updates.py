"""Reconstructs an updated MongoDB document from its pre-image and update description.

By default, Debezium fetches the updated document later, when it may already have been modified
again or deleted.
"""

from __future__ import annotations

from collections.abc import Mapping
from copy import deepcopy
from typing import Any

from tondo.features.reading.json_text import parse_json


def apply_update(old_document: dict[str, Any], description: Mapping[str, Any]) -> dict[str, Any]:
    """Applies an update to a copy of a document. A mismatch raises an error such as TypeError."""
    document = deepcopy(old_document)
    for array in description.get("truncatedArrays") or ():
        parent, key = _resolve_path(document, array["field"])
        del parent[key][array["size"] :]
    for path in description.get("removedFields") or ():
        parent, key = _resolve_path(document, path)
        parent.pop(key, None)
    for path, value in parse_json((description.get("updatedFields") or "{}").encode()).items():
        parent, key = _resolve_path(document, path)
        parent[key] = value
    return document


def _resolve_path(parent: Any, path: str) -> tuple[Any, Any]:
    """Resolves a dotted path such as ``items.0.price`` to its parent container and key."""
    name, _, subpath = path.partition(".")
    if isinstance(parent, list):
        index = int(name)
        parent.extend([None] * (index + 1 - len(parent)))
        return _resolve_path(parent[index], subpath) if subpath else (parent, index)
    if path in parent or not subpath:
        return parent, path
    name = max((key for key in parent if path.startswith(f"{key}.")), key=len, default="")
    # MongoDB reports a new object as a whole, so without a parent the dot is part of the name.
    return _resolve_path(parent[name], path[len(name) + 1 :]) if name else (parent, path)
