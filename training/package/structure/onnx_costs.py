"""Finds out whether the time and memory of an ONNX model can depend on the values of a row."""

from __future__ import annotations

from typing import Any

from tondo.training.package.structure.onnx_graphs import captured_names, subgraphs
from tondo.training.package.structure.onnx_sizing import FIRST_SIZE_INPUT, UNBOUNDED

_RANDOM = ("Bernoulli", "Dropout", "Multinomial", "Random")
"""Prefixes of the operators whose results can vary although their inputs are constant."""


def has_fixed_cost(model: Any) -> bool:
    """Whether no shape, branch or loop of a model with inlined functions depends on values.

    One row then costs about as much as any other, so trying one shows what all cost.
    """
    weights = {tensor.name for tensor in model.graph.initializer}
    inputs = {each.name for each in model.graph.input} - weights
    functions = {(function.domain, function.name) for function in model.functions}
    return _is_fixed(model.graph, inputs, functions)


def _is_fixed(graph: Any, varying: set[str], functions: set[tuple[str, str]]) -> bool:
    """``varying`` names the tensors whose values differ between requests, and is extended."""
    later = {name for node in graph.node for name in node.output if name}
    for node in graph.node:
        operator, reads = node.op_type, {*node.input, *captured_names(node)}
        # ONNX Runtime also runs nodes that are out of order, which this pass would misjudge.
        if operator in UNBOUNDED or (node.domain, operator) in functions or reads & later:
            return False
        later.difference_update(node.output)
        if not varying.isdisjoint(node.input[FIRST_SIZE_INPUT.get(operator, len(node.input)) :]):
            return False
        for subgraph in subgraphs(node.attribute):
            if not _is_fixed(subgraph, varying | {each.name for each in subgraph.input}, functions):
                return False
        is_varying = operator.startswith(_RANDOM) or not varying.isdisjoint(reads)
        if (is_varying and operator not in ("Shape", "Size")) or any(subgraphs(node.attribute)):
            varying.update(filter(None, node.output))
    return True
