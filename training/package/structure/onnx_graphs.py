"""Walks the nested graphs of an ONNX model, and prepares a model for analysis."""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import Any

import onnx
import onnx.inliner

from tondo.features.errors import DamagedData
from tondo.training.package.reasons import summarize_error

MAX_SHAPE_VALUES = 4096
"""Larger constants are weights, whose values shape inference does not need."""


def subgraphs(attributes: Any) -> Iterator[Any]:
    """Yields the graphs in attributes, such as the body of a loop, without their own subgraphs."""
    for attribute in attributes:
        yield from attribute.graphs
        if attribute.HasField("g"):
            yield attribute.g


def nested_graphs(graph: Any) -> Iterator[Any]:
    """Yields a graph or function, and its subgraphs at any depth."""
    yield graph
    for node in graph.node:
        for subgraph in subgraphs(node.attribute):
            yield from nested_graphs(subgraph)


def all_graphs(model: Any) -> Iterator[Any]:
    """Yields a model's main graph, its local functions, and all their subgraphs."""
    yield from nested_graphs(model.graph)
    for function in model.functions:
        for graph in (function, *subgraphs(function.attribute_proto)):
            yield from nested_graphs(graph)


def all_nodes(model: Any) -> Iterator[Any]:
    """Yields every node of a model, wherever it is nested."""
    return (node for graph in all_graphs(model) for node in graph.node)


def captured_names(node: Any) -> set[str]:
    """Returns the tensors that a node's subgraphs read, which its inputs do not list."""
    graphs = [each for graph in subgraphs(node.attribute) for each in nested_graphs(graph)]
    outputs = {output.name for graph in graphs for output in graph.output}
    return outputs.union(*(inner.input for graph in graphs for inner in graph.node))


def inline_functions(model: Any) -> Any:
    """Replaces calls of local functions with their bodies. Those of another opset remain."""
    if not model.functions:
        return model
    try:
        return onnx.inliner.inline_local_functions(model)
    except Exception as error:  # the library's errors have no common base class
        raise DamagedData(f"the model's functions are invalid: {summarize_error(error)}") from error


def load_for_analysis(content: bytes) -> Any:
    """Parses a model, and simplifies it with ``strip_for_analysis``."""
    return strip_for_analysis(onnx.load_model_from_string(content))


def strip_for_analysis(model: Any) -> Any:
    """Removes the values of large constants, since the library copies models, and inlines."""
    for tensor in model.graph.initializer:
        if math.prod(tensor.dims) > MAX_SHAPE_VALUES:
            tensor.ClearField("raw_data")
    return inline_functions(model)
