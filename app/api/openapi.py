"""Adds the schemas of results to the OpenAPI document."""

from __future__ import annotations

from collections.abc import Mapping
from copy import deepcopy
from typing import Any

from pydantic import TypeAdapter

Route = tuple[str, str]
"""An HTTP method and a full path."""


def with_result_schemas(
    document: dict[str, Any], responses: Mapping[Route, Any], work_results: Mapping[Route, Any]
) -> dict[str, Any]:
    """A copy of the document with the types of the ``responses``.

    A route that starts background work also gets ``x-result``, the schema of that work's result.
    """
    types = dict.fromkeys([*responses.values(), *work_results.values()])
    schemas, shared = TypeAdapter.json_schemas(
        [(each, "serialization", TypeAdapter(each)) for each in types],
        ref_template="#/components/schemas/{model}",
    )
    document = deepcopy(document)
    components, paths = document["components"]["schemas"], document["paths"]
    if clashes := sorted(components.keys() & shared["$defs"].keys()):
        raise TypeError(f"these are the names of both a request and a result: {clashes}")
    components.update(shared["$defs"])
    for (method, path), result in responses.items():
        content = {"application/json": {"schema": schemas[result, "serialization"]}}
        paths[path][method.lower()]["responses"]["200"]["content"] = content
    for (method, path), result in work_results.items():
        paths[path][method.lower()]["x-result"] = schemas[result, "serialization"]
    return document
