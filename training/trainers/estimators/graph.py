"""Converts a fitted scikit-learn pipeline that selects columns by name to ONNX.

Numeric transformers are converted directly. String transformers become lookup tables, built by
running each transformer on every string that it can distinguish.
"""

from __future__ import annotations

import warnings
from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from copy import deepcopy
from dataclasses import dataclass
from itertools import pairwise
from typing import Any

import numpy as np
import onnx
from onnx import TensorProto, compose, helper, numpy_helper

from tondo.features.errors import BadInput
from tondo.training.package.arrays import Floats
from tondo.training.package.columns import OTHER_CATEGORY
from tondo.training.trainers.estimators import thresholds
from tondo.training.trainers.estimators.opaque import leaf_steps
from tondo.training.trainers.estimators.readers import resolve_selector

OPSET = {"": 18, "ai.onnx.ml": 3}
FrameConverter = Callable[[Any], Any]
"""Converts a data frame to the types that an estimator was fitted on."""
_INPUT_NAME = "matrix"
_MAX_CELLS = 5_000_000
"""The maximum number of cells in a lookup table."""
_PROBE_STRING_COUNT = 20


class NotConvertible(BadInput):
    """Raised when a pipeline has no ONNX equivalent.

    The message is stored in the model package, so rewording it changes the digest of rebuilt
    versions.
    """


@dataclass(frozen=True, slots=True)
class OnnxGraph:
    """An ONNX model and its input columns, each with its categories (None if numeric)."""

    model: bytes
    columns: Mapping[str, Sequence[str] | None]


def pipeline_to_graph(
    pipeline: Any,
    frame: Any,
    vocabularies: Mapping[str, Sequence[str]],
    cast_frame: FrameConverter,
    *,
    is_exact: bool = False,
) -> OnnxGraph:
    """Converts a numeric estimator, or a pipeline that starts with a ColumnTransformer.

    ``frame`` holds sample rows, and ``vocabularies`` maps each string column to its known values.
    The graph reads float64 if ``is_exact``. Raises NotConvertible.
    """
    from sklearn.compose import ColumnTransformer
    from sklearn.pipeline import Pipeline

    steps = [step for _, step in pipeline.steps] if isinstance(pipeline, Pipeline) else []
    if len(steps) < 2 or not isinstance(steps[0], ColumnTransformer):
        names = list(pipeline.feature_names_in_)
        if any(name in vocabularies for name in names):
            raise NotConvertible("it reads texts, but its first step is not a ColumnTransformer")
        model = numbers_to_graph(_strip_feature_names(pipeline), len(names), is_exact=is_exact)
        return OnnxGraph(model, dict.fromkeys(names))
    parts = [*_transformer_parts(steps[0], frame, vocabularies, cast_frame)]
    columns = dict.fromkeys(name for part in parts for name in part.names)
    positions = {name: position for position, name in enumerate(columns)}
    builder = _GraphBuilder(len(positions), is_exact)
    for part in parts:
        builder.add(part, [positions[name] for name in part.names])
    model = builder.joined(Pipeline(pipeline.steps[1:]))
    return OnnxGraph(model, {name: vocabularies.get(name) for name in columns})


def numbers_to_graph(estimator: Any, width: int, *, is_exact: bool = False) -> bytes:
    """Converts an estimator that reads only numbers. Raises NotConvertible."""
    if not is_exact:
        return bytes(convert_to_onnx(estimator, width).SerializeToString())
    builder = _GraphBuilder(width, is_exact)
    builder.add(_TransformerPart((), None, width), range(width))
    return builder.joined(estimator)


def find_lookup_steps(pipeline: Any, text_columns: Container[str]) -> dict[str, tuple[Any, int]]:
    """Returns the transformers that become lookup tables, with their input column counts."""
    first_step = pipeline.steps[0][1] if hasattr(pipeline, "steps") else None
    all_names, steps = list(getattr(first_step, "feature_names_in_", ())), {}
    for name, transformer, selector in (
        getattr(first_step, "transformers_", ()) if all_names else ()
    ):
        names = resolve_selector(selector, all_names)
        if any(column in text_columns for column in names):
            steps[name] = transformer, len(names)
    return steps


def _strip_feature_names(estimator: Any) -> Any:
    """Returns a copy of a booster without feature names, which the converter cannot handle."""
    if not hasattr(estimator, "get_booster"):
        return estimator
    estimator_copy = deepcopy(estimator)
    estimator_copy.get_booster().feature_names = None
    return estimator_copy


@dataclass(frozen=True, slots=True, eq=False)
class _TransformerPart:
    """A transformer with its input columns and output width.

    ``tables`` holds one lookup table per string column.
    """

    names: Sequence[str]
    transformer: Any
    width: int
    tables: Sequence[Floats] = ()


def _transformer_parts(
    column_transformer: Any,
    frame: Any,
    vocabularies: Mapping[str, Sequence[str]],
    cast_frame: FrameConverter,
) -> Iterator[_TransformerPart]:
    weights = column_transformer.transformer_weights or {}
    for name, transformer, selector in column_transformer.transformers_:
        names = resolve_selector(selector, list(column_transformer.feature_names_in_))
        if not names or (isinstance(transformer, str) and transformer == "drop"):
            continue
        if name in weights:
            raise NotConvertible(f"{name} has a weight")
        text_columns = [column for column in names if column in vocabularies]
        if text_columns and len(text_columns) < len(names):
            raise NotConvertible(f"{name} reads numbers together with texts")
        if text_columns:
            tables = _lookup_tables(
                name, transformer, selector, frame, vocabularies, names, cast_frame
            )
            yield _TransformerPart(names, transformer, tables[0].shape[1], tables)
        elif isinstance(transformer, str):  # passthrough
            yield _TransformerPart(names, None, len(names))
        else:
            sample = _to_dense(transformer.transform(cast_frame(frame[names].iloc[:1])))
            yield _TransformerPart(names, transformer, sample.shape[1])


def _lookup_tables(
    name: str,
    transformer: Any,
    column_selector: Any,
    frame: Any,
    vocabularies: Mapping[str, Sequence[str]],
    names: Sequence[str],
    cast_frame: FrameConverter,
) -> list[Floats]:
    """Builds one lookup table per column, with zeros in the outputs of the other columns.

    The last two rows of each table are for unknown and missing strings.
    """
    if isinstance(transformer, str):
        raise NotConvertible(f"{name} passes texts on")
    selector: Any = column_selector if isinstance(column_selector, str) else list(names)
    base_row, tables = frame[list(names)].iloc[:1], list[Floats]()
    for column in names:
        probes = _unseen_variants(vocabularies[column])
        values = [*probes, *vocabularies[column], OTHER_CATEGORY, np.nan]
        rows = base_row.iloc[np.zeros(len(values), int)].reset_index(drop=True)
        rows[column] = np.array(values, object)
        try:
            tables.append(_to_dense(transformer.transform(cast_frame(rows)[selector])))
        except (ValueError, TypeError) as error:
            raise NotConvertible(f"{name} cannot transform an unknown or missing text") from error
        unseen_outputs, tables[-1] = np.split(tables[-1], [len(probes)])
        if not np.array_equal(
            unseen_outputs, np.broadcast_to(tables[-1][-2], unseen_outputs.shape), equal_nan=True
        ):
            raise NotConvertible(f"{name} reads the words of texts, or cleans them")
    masks = [np.any(table != table[0], axis=0) for table in tables]
    if np.sum(masks, axis=0).max(initial=0) > 1:
        raise NotConvertible(f"{name} combines several texts")
    is_constant = ~np.any(masks, axis=0)
    masks[0] = masks[0] | is_constant
    return [np.where(mask, table, 0.0) for table, mask in zip(tables, masks, strict=True)]


def _unseen_variants(categories: Sequence[str]) -> list[str]:
    """Returns variants of the known strings, to detect steps that normalize or tokenize text."""
    vocabulary, sample = (
        {*categories},
        categories[:: max(1, len(categories) // _PROBE_STRING_COUNT)],
    )
    variants = [f"{a} {b}" for a, b in pairwise(sample)]
    for text in sample:
        variants += [text.upper(), text.lower(), text.title(), text[:-1], text[1:]]
        variants += [f"{text}{suffix}" for suffix in ("s", " ", ".", "\u0301")]
        variants += [f"{prefix}{text}" for prefix in ("x", " ", "0")]
    return [text for text in dict.fromkeys(variants) if text not in vocabulary]


def _to_dense(values: Any) -> Floats:
    array = values.toarray() if hasattr(values, "toarray") else np.asarray(values, np.float64)
    return array.reshape(len(array), -1)


class _GraphBuilder:
    """Assembles an ONNX graph from transformers. ``width`` is their total output width."""

    def __init__(self, columns: int, is_exact: bool) -> None:
        self._is_exact = is_exact
        self.width = 0
        self._columns = columns
        self._nodes: list[Any] = []
        self._constants: list[Any] = []
        self._graphs: list[Any] = []
        self._outputs: list[str] = []

    def add(self, part: _TransformerPart, places: Sequence[int]) -> None:
        """Adds the nodes that apply a transformer to the given matrix columns."""
        self.width += part.width
        if part.tables:
            self._add_lookups(part.tables, places)
            return
        inputs = self._add_node(
            "Gather", _INPUT_NAME, self._add_constant(np.array(places, np.int64)), axis=1
        )
        values = self._add_node("Cast", inputs, to=TensorProto.DOUBLE)  # as scikit-learn computes
        steps = [step for _, step in getattr(part.transformer, "steps", [("", part.transformer)])]
        for step in steps:
            if step is not None and step != "passthrough":
                values = self._add_numeric_step(step, values)
        self._outputs.append(values)

    def _add_numeric_step(self, transformer: Any, values: str) -> str:
        """Adds the nodes for a numeric transformer and returns the name of their output."""
        if type(transformer).__name__ == "SimpleImputer" and not transformer.add_indicator:
            fill_values = transformer.statistics_.astype(np.float64)
            if not np.isnan(fill_values).any() and np.isnan(transformer.missing_values):
                is_missing = self._add_node("IsNaN", values)
                return self._add_node("Where", is_missing, self._add_constant(fill_values), values)
        model = convert_to_onnx(transformer, transformer.n_features_in_, is_exact=True)
        model = compose.add_prefix(model, f"part{len(self._graphs)}_")
        self._graphs.append(model.graph)
        start = helper.make_node("Identity", [values], [model.graph.input[0].name])
        self._nodes.append(start)
        return str(model.graph.output[0].name)

    def _add_exact_steps(self, estimator: Any) -> tuple[str, Any]:
        """Adds all steps but the last in float64. Returns their output, and the last as ONNX."""
        *steps, last = leaf_steps(getattr(estimator, "best_estimator_", estimator))
        values, last = "joined", getattr(last, "best_estimator_", last)
        for step in steps:
            values = self._add_numeric_step(step, values)
        body = convert_to_onnx(last, last.n_features_in_)
        if thresholds.reads_float64(last) and not (
            thresholds.has_float64_trees(last) and thresholds.restore_thresholds(body, last)
        ):
            raise NotConvertible("in ONNX, its thresholds would be rounded to float32")
        return values, body

    def joined(self, estimator: Any) -> bytes:
        """Returns the serialized model, in which ``estimator`` reads the transformers' outputs."""
        if self._is_exact:
            values, body = self._add_exact_steps(estimator)
        else:
            values, body = "joined", convert_to_onnx(estimator, self.width)
        body = compose.add_prefix(body, "body_")
        target = body.graph.input[0]
        concat_nodes = [
            helper.make_node("Concat", self._outputs, ["joined"], axis=1),
            helper.make_node("Cast", [values], [target.name], to=target.type.tensor_type.elem_type),
        ]
        kind = TensorProto.DOUBLE if self._is_exact else TensorProto.FLOAT
        matrix = helper.make_tensor_value_info(_INPUT_NAME, kind, [None, self._columns])
        nodes = [*self._nodes, *(n for graph in self._graphs for n in graph.node), *concat_nodes]
        graph = helper.make_graph(
            _topological_sort([*nodes, *body.graph.node], _INPUT_NAME),
            "pipeline",
            [matrix],
            list(body.graph.output),
            [
                *self._constants,
                *(tensor for graph in (*self._graphs, body.graph) for tensor in graph.initializer),
            ],
        )
        opsets = [helper.make_opsetid(domain, version) for domain, version in OPSET.items()]
        model = helper.make_model(graph, opset_imports=opsets, ir_version=body.ir_version)
        onnx.checker.check_model(model)
        return bytes(model.SerializeToString())

    def _add_lookups(self, tables: Sequence[Floats], positions: Sequence[int]) -> None:
        lookups, dtype = [], np.float64 if self._is_exact else np.float32
        for table, position in zip(tables, positions, strict=True):
            if table.size > _MAX_CELLS:
                raise NotConvertible(f"it makes {table.size:,} numbers of texts")
            code = self._add_node(
                "Gather", _INPUT_NAME, self._add_constant(np.array(position, np.int64)), axis=1
            )
            missing_code = self._add_constant(np.array(len(table) - 1, dtype))
            filled_code = self._add_node("Where", self._add_node("IsNaN", code), missing_code, code)
            index = self._add_node("Cast", filled_code, to=TensorProto.INT64)
            rows = self._add_constant(table)
            lookups.append(self._add_node("Gather", rows, index, axis=0))
        total = lookups[0]
        for lookup in lookups[1:]:
            total = self._add_node("Add", total, lookup)
        self._outputs.append(total)

    def _add_constant(self, values: Any) -> str:
        name = f"constant{len(self._constants)}"
        self._constants.append(numpy_helper.from_array(values, name))
        return name

    def _add_node(self, operator: str, *inputs: str, **attributes: Any) -> str:
        name = f"value{len(self._nodes)}"
        self._nodes.append(helper.make_node(operator, list(inputs), [name], **attributes))
        return name


def convert_to_onnx(estimator: Any, column_count: int, *, is_exact: bool = False) -> Any:
    """Converts a numeric estimator to ONNX, with float64 inputs if ``is_exact``, else float32.

    Raises NotConvertible.
    """
    # On import, skl2onnx enables a feature of scikit-learn, which warns that this is needless.
    with warnings.catch_warnings(action="ignore", category=UserWarning):
        from skl2onnx import to_onnx
    from skl2onnx.common.data_types import DoubleTensorType, FloatTensorType

    from tondo.training.trainers.estimators.converters import (
        register_boosters,
        route_missing_values,
    )

    register_boosters()
    final_step = estimator.steps[-1][1] if hasattr(estimator, "steps") else estimator
    options = {"zipmap": False} if hasattr(final_step, "predict_proba") else None
    input_types = [("X", (DoubleTensorType if is_exact else FloatTensorType)([None, column_count]))]
    try:
        model = to_onnx(estimator, initial_types=input_types, options=options, target_opset=OPSET)
    except Exception as error:  # each converter raises different errors
        raise NotConvertible(f"{type(final_step).__name__} has no ONNX equivalent") from error
    if model.functions:
        raise NotConvertible(f"{type(final_step).__name__} needs functions in ONNX")
    route_missing_values(model, final_step)
    return model


def _topological_sort(nodes: Sequence[Any], input_name: str) -> list[Any]:
    """Sorts nodes topologically."""
    outputs = {name for node in nodes for name in node.output}
    defined_names, pending_nodes, sorted_nodes = {input_name}, list(nodes), list[Any]()
    while pending_nodes:
        ready_nodes = [
            n
            for n in pending_nodes
            if all(source in defined_names or source not in outputs for source in n.input)
        ]
        defined_names.update(name for node in ready_nodes for name in node.output)
        sorted_nodes += ready_nodes
        pending_nodes = [node for node in pending_nodes if node not in ready_nodes]
    return sorted_nodes
