"""Turns a fitted scikit-learn pipeline that selects columns by name into an ONNX model.

Its numbers are converted as they are. What it makes of texts is looked up: each transformer is
asked once for every text that it can tell from others.
"""

from __future__ import annotations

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
from tondo.training.package.columns import OTHER
from tondo.training.trainers.estimators.readers import selected_names

OPSET = {"": 18, "ai.onnx.ml": 3}
Typed = Callable[[Any], Any]
"""Converts a data frame to the types that an estimator was fitted on."""
_MATRIX = "matrix"
_MOST_CELLS = 5_000_000
"""The most numbers in the tables of a model."""
_VARIED_TEXTS = 20


class NotConvertible(BadInput):
    """ONNX cannot stand for a pipeline; the message says why."""


@dataclass(frozen=True, slots=True)
class Graph:
    """An ONNX model of a matrix, and the columns of the matrix: for texts, those that it knows."""

    model: bytes
    columns: Mapping[str, Sequence[str] | None]


def graph_of(pipeline: Any, frame: Any, texts: Mapping[str, Sequence[str]], typed: Typed) -> Graph:
    """Converts an estimator of numbers, or a pipeline whose first step is a ColumnTransformer.

    ``frame`` has some rows, and ``texts`` all known texts of each column of texts. Raises
    NotConvertible.
    """
    from sklearn.compose import ColumnTransformer
    from sklearn.pipeline import Pipeline

    steps = [step for _, step in pipeline.steps] if isinstance(pipeline, Pipeline) else []
    if len(steps) < 2 or not isinstance(steps[0], ColumnTransformer):
        names = list(pipeline.feature_names_in_)
        if any(name in texts for name in names):
            raise NotConvertible("it reads texts, but its first step is not a ColumnTransformer")
        model = converted(_without_names(pipeline), len(names))
        return Graph(model.SerializeToString(), dict.fromkeys(names))
    parts = [*_parts(steps[0], frame, texts, typed)]
    columns = dict.fromkeys(name for part in parts for name in part.names)
    places = {name: place for place, name in enumerate(columns)}
    builder = _Builder(len(places))
    for part in parts:
        builder.add(part, [places[name] for name in part.names])
    body = converted(Pipeline(pipeline.steps[1:]), builder.width)
    return Graph(builder.joined(body), {name: texts.get(name) for name in columns})


def text_steps(pipeline: Any, texts: Container[str]) -> dict[str, tuple[Any, int]]:
    """The transformers that ``graph_of`` replaces by tables, with their numbers of columns."""
    first = pipeline.steps[0][1] if hasattr(pipeline, "steps") else None
    known, steps = list(getattr(first, "feature_names_in_", ())), {}
    for name, transformer, selected in getattr(first, "transformers_", ()) if known else ():
        names = selected_names(selected, known)
        if any(each in texts for each in names):
            steps[name] = transformer, len(names)
    return steps


def _without_names(estimator: Any) -> Any:
    """A copy of a booster without the names of its columns, which its converter does not know."""
    if not hasattr(estimator, "get_booster"):
        return estimator
    bare = deepcopy(estimator)
    bare.get_booster().feature_names = None
    return bare


@dataclass(frozen=True, slots=True, eq=False)
class _Part:
    """A transformer with its columns, and how many numbers it makes of them.

    ``tables`` has what it makes of each text of each column.
    """

    names: Sequence[str]
    transformer: Any
    width: int
    tables: Sequence[Floats] = ()


def _parts(
    columns: Any, frame: Any, texts: Mapping[str, Sequence[str]], typed: Typed
) -> Iterator[_Part]:
    weights = columns.transformer_weights or {}
    for name, transformer, selected in columns.transformers_:
        names = selected_names(selected, list(columns.feature_names_in_))
        if not names or (isinstance(transformer, str) and transformer == "drop"):
            continue
        if name in weights:
            raise NotConvertible(f"{name} has a weight")
        known = [each for each in names if each in texts]
        if known and len(known) < len(names):
            raise NotConvertible(f"{name} reads numbers together with texts")
        if known:
            tables = _tables(name, transformer, selected, frame, texts, names, typed)
            yield _Part(names, transformer, tables[0].shape[1], tables)
        elif isinstance(transformer, str):  # passthrough
            yield _Part(names, None, len(names))
        else:
            some = _dense(transformer.transform(typed(frame[names].iloc[:1])))
            yield _Part(names, transformer, some.shape[1])


def _tables(
    name: str,
    transformer: Any,
    selected: Any,
    frame: Any,
    texts: Mapping[str, Sequence[str]],
    names: Sequence[str],
    typed: Typed,
) -> list[Floats]:
    """What a transformer makes of each text of each column, with zeros for that of other columns.

    The last rows are those of any other text, and of a missing one.
    """
    if isinstance(transformer, str):
        raise NotConvertible(f"{name} passes texts on")
    chosen: Any = selected if isinstance(selected, str) else list(names)
    first, made = frame[list(names)].iloc[:1], list[Floats]()
    for column in names:
        probes = _unknown(texts[column])
        values = [*probes, *texts[column], OTHER, np.nan]
        rows = first.iloc[np.zeros(len(values), int)].reset_index(drop=True)
        rows[column] = np.array(values, object)
        try:
            made.append(_dense(transformer.transform(typed(rows)[chosen])))
        except (ValueError, TypeError) as error:
            raise NotConvertible(f"{name} cannot transform an unknown or missing text") from error
        new, made[-1] = np.split(made[-1], [len(probes)])
        if not np.array_equal(new, np.broadcast_to(made[-1][-2], new.shape), equal_nan=True):
            raise NotConvertible(f"{name} reads the words of texts, or cleans them")
    own = [np.any(table != table[0], axis=0) for table in made]
    if np.sum(own, axis=0).max(initial=0) > 1:
        raise NotConvertible(f"{name} combines several texts")
    constant = ~np.any(own, axis=0)
    own[0] = own[0] | constant
    return [np.where(mine, table, 0.0) for table, mine in zip(made, own, strict=True)]


def _unknown(texts: Sequence[str]) -> list[str]:
    """Texts that resemble the known ones, as a step that cleans or splits texts would notice."""
    known, some = {*texts}, texts[:: max(1, len(texts) // _VARIED_TEXTS)]
    made = [f"{a} {b}" for a, b in pairwise(some)]
    for text in some:
        made += [text.upper(), text.lower(), text.title(), text[:-1], text[1:]]
        made += [f"{text}{end}" for end in ("s", " ", ".", "\u0301")]
        made += [f"{start}{text}" for start in ("x", " ", "0")]
    return [text for text in dict.fromkeys(made) if text not in known]


def _dense(values: Any) -> Floats:
    array = values.toarray() if hasattr(values, "toarray") else np.asarray(values, np.float64)
    return array.reshape(len(array), -1)


class _Builder:
    """Puts the parts of a graph together; ``width`` is how many numbers they make of a row."""

    def __init__(self, columns: int) -> None:
        self.width = 0
        self._columns = columns
        self._nodes: list[Any] = []
        self._constants: list[Any] = []
        self._graphs: list[Any] = []
        self._outputs: list[str] = []

    def add(self, part: _Part, places: Sequence[int]) -> None:
        """Adds what a transformer makes of some columns of the matrix."""
        self.width += part.width
        if part.tables:
            self._look_up(part.tables, places)
            return
        chosen = self._node("Gather", _MATRIX, self._constant(np.array(places, np.int64)), axis=1)
        values = self._node("Cast", chosen, to=TensorProto.DOUBLE)  # as scikit-learn computes
        steps = [step for _, step in getattr(part.transformer, "steps", [("", part.transformer)])]
        for step in steps:
            if step is not None and step != "passthrough":
                values = self._transformed(step, values)
        self._outputs.append(values)

    def _transformed(self, transformer: Any, values: str) -> str:
        """What a transformer makes of numbers."""
        if type(transformer).__name__ == "SimpleImputer" and not transformer.add_indicator:
            known = transformer.statistics_.astype(np.float64)
            if not np.isnan(known).any() and np.isnan(transformer.missing_values):
                missing = self._node("IsNaN", values)
                return self._node("Where", missing, self._constant(known), values)
        model = converted(transformer, transformer.n_features_in_, is_exact=True)
        model = compose.add_prefix(model, f"part{len(self._graphs)}_")
        self._graphs.append(model.graph)
        start = helper.make_node("Identity", [values], [model.graph.input[0].name])
        self._nodes.append(start)
        return str(model.graph.output[0].name)

    def joined(self, body: Any) -> bytes:
        """The whole model; ``body`` reads what the parts make."""
        body = compose.add_prefix(body, "body_")
        joined = [
            helper.make_node("Concat", self._outputs, ["joined"], axis=1),
            helper.make_node("Cast", ["joined"], [body.graph.input[0].name], to=TensorProto.FLOAT),
        ]
        matrix = helper.make_tensor_value_info(_MATRIX, TensorProto.FLOAT, [None, self._columns])
        nodes = [*self._nodes, *(n for graph in self._graphs for n in graph.node), *joined]
        graph = helper.make_graph(
            _in_order([*nodes, *body.graph.node], _MATRIX),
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

    def _look_up(self, tables: Sequence[Floats], places: Sequence[int]) -> None:
        found = []
        for table, place in zip(tables, places, strict=True):
            if table.size > _MOST_CELLS:
                raise NotConvertible(f"it makes {table.size:,} numbers of texts")
            code = self._node("Gather", _MATRIX, self._constant(np.array(place, np.int64)), axis=1)
            missing = self._constant(np.array(len(table) - 1, np.float32))
            known = self._node("Where", self._node("IsNaN", code), missing, code)
            index = self._node("Cast", known, to=TensorProto.INT64)
            rows = self._constant(table)
            found.append(self._node("Gather", rows, index, axis=0))
        total = found[0]
        for each in found[1:]:
            total = self._node("Add", total, each)
        self._outputs.append(total)

    def _constant(self, values: Any) -> str:
        name = f"constant{len(self._constants)}"
        self._constants.append(numpy_helper.from_array(values, name))
        return name

    def _node(self, operator: str, *inputs: str, **attributes: Any) -> str:
        name = f"value{len(self._nodes)}"
        self._nodes.append(helper.make_node(operator, list(inputs), [name], **attributes))
        return name


def converted(estimator: Any, columns: int, *, is_exact: bool = False) -> Any:
    """An ONNX model of an estimator that reads numbers: float32, or float64 if it ``is_exact``.

    Raises NotConvertible.
    """
    from skl2onnx import to_onnx
    from skl2onnx.common.data_types import DoubleTensorType, FloatTensorType

    from tondo.training.trainers.estimators.converters import (
        register_boosters,
        route_missing_values,
    )

    register_boosters()
    last = estimator.steps[-1][1] if hasattr(estimator, "steps") else estimator
    options = {"zipmap": False} if hasattr(last, "predict_proba") else None
    kind = [("X", (DoubleTensorType if is_exact else FloatTensorType)([None, columns]))]
    try:
        model = to_onnx(estimator, initial_types=kind, options=options, target_opset=OPSET)
    except Exception as error:  # each converter has errors of its own
        raise NotConvertible(f"{type(last).__name__} has no ONNX equivalent") from error
    if model.functions:
        raise NotConvertible(f"{type(last).__name__} needs functions in ONNX")
    route_missing_values(model, last)
    return model


def _in_order(nodes: Sequence[Any], matrix: str) -> list[Any]:
    """The nodes, each after those whose results it reads."""
    made = {name for node in nodes for name in node.output}
    known, waiting, ordered = {matrix}, list(nodes), list[Any]()
    while waiting:
        ready = [n for n in waiting if all(each in known or each not in made for each in n.input)]
        known.update(name for node in ready for name in node.output)
        ordered += ready
        waiting = [node for node in waiting if node not in ready]
    return ordered
