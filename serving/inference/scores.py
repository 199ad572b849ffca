"""Scores features that clients supply, as JSON, raw bytes, Arrow or gRPC."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import NDArray

from tondo.features.errors import BadInput, Unavailable
from tondo.serving.inference.layout import CategoryCodes, column_order, to_model_layout
from tondo.serving.inference.request import InferRequest
from tondo.serving.inputs.degradation import NO_DEGRADATION, Degradation
from tondo.serving.inputs.fields import suggest_names
from tondo.serving.inputs.tensors import STRING_DATATYPE, Tensor, text_array
from tondo.serving.models.model import LoadedModel
from tondo.serving.predictor import Predictor
from tondo.training.package import narrowed
from tondo.training.package.answer import PREDICTED_CLASS, PREDICTION, PROBABILITY, Answer
from tondo.training.package.columns import TextEncoder, category_encoder

FEATURES_INPUT = "features"


def build_feature_matrix(
    tensors: Mapping[str, Tensor],
    columns: tuple[str, ...],
    codes: CategoryCodes,
    dtype: str = "float32",
) -> NDArray[np.float32]:
    """Builds a ``dtype`` matrix from a single ``features`` tensor or one tensor per column.

    Columns in ``codes`` are codes in the combined tensor, but strings in separate ones. Raises
    BadInput if columns are missing, unknown, of another type or of different lengths.
    """
    tensor = tensors.get(FEATURES_INPUT)
    if tensor is not None and len(tensors) == 1 and columns != (FEATURES_INPUT,):
        return narrowed(_matrix_from_tensor(tensor, columns, codes), dtype)
    hint = (
        f"Send all {len(columns)} columns as one tensor {FEATURES_INPUT!r}, or one "
        "tensor per column."
    )
    inputs = _select_tensors(tensors, columns, [FEATURES_INPUT, *columns], hint)
    return narrowed(_stack_columns(inputs, codes), dtype)


def build_token_matrix(
    tensors: Mapping[str, Tensor], tokenizers: Mapping[str, TextEncoder]
) -> NDArray[np.float32]:
    """Builds a text model's token matrix from one tensor per text column.

    Raises BadInput if an input is missing or unknown, or has the wrong type or length.
    """
    names = tuple(tokenizers)
    inputs = _select_tensors(tensors, names, names, "Send one tensor for each text column.")
    rows = len(inputs[0].values)
    for tensor in inputs:
        if tensor.datatype != STRING_DATATYPE:
            message = f"input {tensor.name!r} must contain strings ({STRING_DATATYPE}), not numbers"
            raise BadInput(message, f"Send strings ({STRING_DATATYPE}).")
        _check_shape(tensor, rows)
    return np.hstack([tokenizers[tensor.name](tensor.values.ravel().tolist()) for tensor in inputs])


def build_custom_input(tensors: Mapping[str, Tensor], kinds: Mapping[str, str]) -> NDArray[Any]:
    """Builds a custom-code model's input from one tensor per column.

    Raises BadInput if an input is missing or unknown, or has the wrong type or length.
    """
    inputs = _select_tensors(
        tensors, tuple(kinds), tuple(kinds), "Send one tensor for each column."
    )
    rows = len(inputs[0].values)
    matrix = np.empty((rows, len(inputs)), object)
    for index, (tensor, kind) in enumerate(zip(inputs, kinds.values(), strict=True)):
        if kind == "list":
            _check_lists(tensor, rows)
            for row, values in enumerate(tensor.values):
                matrix[row, index] = values.tolist()
            continue
        _check_shape(tensor, rows)
        matrix[:, index] = _typed_values(tensor, kind == "text").reshape(rows)
    return matrix


def _select_tensors(
    tensors: Mapping[str, Tensor], names: tuple[str, ...], valid_names: Sequence[str], hint: str
) -> list[Tensor]:
    """Returns the named tensors in order. Raises BadInput for missing or unknown inputs."""
    unknown_names = [name for name in tensors if name not in names]
    if unknown_names:
        raise BadInput(
            f"unknown input {unknown_names[0]!r}", suggest_names(unknown_names[0], valid_names)
        )
    missing_names = [name for name in names if name not in tensors]
    if missing_names:
        raise BadInput(f"input {missing_names[0]!r} is missing", hint)
    return [tensors[name] for name in names]


def _check_shape(tensor: Tensor, row_count: int) -> None:
    if not row_count or tensor.values.shape not in ((row_count,), (row_count, 1)):
        raise BadInput(
            f"input {tensor.name!r} has invalid shape {list(tensor.values.shape)}",
            f"Send the shape [{row_count or 'rows'}] for all columns.",
        )


def _check_lists(tensor: Tensor, row_count: int) -> None:
    if not row_count or tensor.values.ndim < 2 or len(tensor.values) != row_count:
        raise BadInput(
            f"input {tensor.name!r} has invalid shape {list(tensor.values.shape)}",
            f"Send one list for each row, in the shape [{row_count or 'rows'}, length].",
        )


def _matrix_from_tensor(
    tensor: Tensor, columns: tuple[str, ...], codes: CategoryCodes
) -> NDArray[np.float64]:
    values = tensor.values
    if values.ndim != 2 or values.shape[1] != len(columns) or not len(values):
        raise BadInput(
            f"input {FEATURES_INPUT!r} has invalid shape {list(values.shape)}",
            f"Send the shape [rows, {len(columns)}], with columns in the order of the metadata.",
        )
    if tensor.datatype == STRING_DATATYPE:
        raise BadInput(
            f"input {FEATURES_INPUT!r} must contain numbers, not strings ({STRING_DATATYPE})",
            "Send one tensor for each column.",
        )
    return to_model_layout(values, tensor.parameters, columns, codes)


def _stack_columns(tensors: list[Tensor], codes: CategoryCodes) -> NDArray[np.float64]:
    rows = len(tensors[0].values)
    matrix = np.empty((rows, len(tensors)), np.float64)
    for i, tensor in enumerate(tensors):
        _check_shape(tensor, rows)
        matrix[:, i] = _encode_column(tensor, codes.get(tensor.name)).reshape(rows)
    return matrix


def _typed_values(tensor: Tensor, is_text: bool) -> NDArray[Any]:
    """Returns a tensor's values. Raises BadInput if it has the wrong type."""
    if (tensor.datatype == STRING_DATATYPE) != is_text:
        number_type, string_type = "numbers", f"strings ({STRING_DATATYPE})"
        actual, expected = (number_type, string_type) if is_text else (string_type, number_type)
        raise BadInput(
            f"input {tensor.name!r} must contain {expected}, not {actual}", f"Send {expected}."
        )
    return tensor.values


def _encode_column(tensor: Tensor, codes: Mapping[str, int] | None) -> NDArray[Any]:
    values = _typed_values(tensor, codes is not None)
    if codes is None:
        return values
    encode = category_encoder(codes)
    encoded_values = (encode(text) for text in values.ravel())
    return np.array([np.nan if code is None else code for code in encoded_values])


@dataclass(frozen=True, slots=True)
class InferResult:
    """The scores for an inference request. ``version`` is 0 for a fallback constant."""

    request: InferRequest
    name: str
    version: str
    scores: NDArray[np.float64]
    degradation: Degradation = NO_DEGRADATION
    answer: Answer = PROBABILITY

    def outputs(self) -> list[Tensor]:
        """Returns the requested output tensors. Raises BadInput for an unknown output."""
        names = self.request.outputs
        outputs = [Tensor(PREDICTION, "FP64", self.scores.astype("<f8", copy=False))]
        if self.answer.kind == "classes":
            outputs.append(
                Tensor(
                    PREDICTED_CLASS,
                    STRING_DATATYPE,
                    text_array(self.answer.predicted_classes(self.scores)),
                )
            )
        if not names:
            return outputs
        for name in names:
            if name not in [output.name for output in outputs]:
                raise BadInput(
                    f"model {self.name!r} has no output {name!r}", "Remove it from outputs."
                )
        return [output for output in outputs if output.name in names]

    @property
    def parameters(self) -> Mapping[str, int | str]:
        """The degradation details, encoded as response parameters."""
        degradation = self.degradation
        if not degradation.level:
            return {}
        return {
            "degradation": degradation.level,
            "fallback": degradation.fallback,
            "reason": degradation.reason,
        }


def infer(
    predictor: Predictor, name: str, version: str, read: Callable[[], InferRequest]
) -> InferResult:
    """Scores the request returned by ``read``. A non-empty ``version`` pins the version.

    If the model fails and no version is pinned, its fallback constant is returned. Fallback models
    are not used, because they may interpret the features differently. Raises BadInput, Unavailable,
    UnknownModel, NotLoaded and DeadlinePassed.
    """
    request = None
    try:
        model = get_ready_model(predictor, name, version)
        request = read()
        tensors = request.tensors
        if model.kinds:
            matrix = build_custom_input(tensors, model.kinds)
        elif model.texts:
            matrix = build_token_matrix(tensors, model.texts)
        else:
            matrix = build_feature_matrix(tensors, model.columns, model.codes, model.dtype)
        _check_conversions(tensors, model)
        scores = predictor.scores(name, model, matrix)
        if not version:  # a client that names the version expects to be refused by the next
            single = tensors.get(FEATURES_INPUT)
            is_positional = single is not None and "categories" not in single.parameters
            predictor.tensor_use.record(name, is_positional=is_positional)
        return InferResult(request, name, str(model.version.version), scores, answer=model.answer)
    except Exception as error:
        fallback = None if version else predictor.constant(name, error)
        if fallback is None:
            raise
        request = request or read()
        (constant,) = fallback.predictions
        return InferResult(
            request, name, "0", np.full(request.rows, constant), fallback.degradation
        )


def _check_conversions(tensors: Mapping[str, Tensor], model: LoadedModel) -> None:
    """Raises BadInput for a value that does not fit the type of the model's input."""
    for name, conversion in model.conversions.items():
        if name in tensors and len(tensors) == len(model.columns):
            values = tensors[name].values
        else:
            order = column_order(tensors[FEATURES_INPUT].parameters, model.columns)
            values = tensors[FEATURES_INPUT].values[:, order[model.columns.index(name)]]
        conversion.check(name, values.tolist())


def get_ready_model(predictor: Predictor, name: str, version: str) -> LoadedModel:
    """Returns a served model, optionally by version. Raises Unavailable or UnknownModel."""
    if name in predictor.loaded.refused:
        raise Unavailable(f"models not ready: {name}", "Run tondo why Deployment/… for the reason.")
    return predictor.model(name, version)


def check_ready(predictor: Predictor) -> None:
    """Raises Unavailable if a model cannot be served. It names none, since probes need no key."""
    if predictor.lease is not None:
        predictor.lease.check(predictor.clock.now())
    if refused := predictor.loaded.refused:
        raise Unavailable(f"models that are not ready: {len(refused)}", "Run: tondo status")
