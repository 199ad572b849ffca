"""Answers with a model that MLflow saved. Like ``main``, it imports nothing of Tondo."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd

_NUMBERS = ("boolean", "integer", "long", "float", "double")


class Saved:
    """A model of any flavour, which reads a data frame or a tensor, as its signature says."""

    def load(self, folder: Path) -> None:
        """Reads the model: only here, in a process that is for this model alone."""
        from mlflow.pyfunc import load_model

        self._model = load_model(str(folder))
        self._inputs = self._model.metadata.get_input_schema()

    def predict(self, rows: Any) -> Any:
        """A number for each row, or several; with the index and names that the model gives them."""
        answers = self._model.predict(self._as_signed(rows))
        first = answers[0] if isinstance(answers, list) else answers
        if hasattr(first, "_fields") or getattr(getattr(first, "dtype", None), "names", None):
            return answers  # named tuples and record arrays, which the caller reads by name
        if isinstance(answers, Mapping):  # tensors by name
            tensors = {name: _flat(values, len(rows)) for name, values in answers.items()}
            first, *others = tensors.values()
            answers = pd.DataFrame(tensors) if others or first.ndim == 1 else first
        elif isinstance(answers, list) and isinstance(first, (Mapping, pd.Series)):
            answers = pd.DataFrame([dict(row) for row in answers])
        if isinstance(answers, (pd.Series, pd.DataFrame)) or hasattr(answers, "columns"):
            _check_numbers(np.asarray(answers).ravel()[:1].tolist())
            return answers
        answers = _flat(answers, len(rows))
        _check_numbers(answers.ravel()[:1].tolist())
        return answers

    def _as_signed(self, rows: Any) -> Any:
        """The rows with the types of the signature, as MLflow converts no float64 to them."""
        if not self._inputs:
            return rows
        specs = self._inputs.inputs
        if self._inputs.is_tensor_spec():
            if len(specs) == 1:
                (spec,) = specs
                tensor = _numbers_as(rows.to_numpy(np.float64), spec.type, "the input")
                tensor = tensor.ravel() if len(spec.shape) == 1 else tensor
                return {spec.name: tensor} if spec.name else tensor
            return {spec.name: _tensor(rows[spec.name], spec) for spec in specs}
        names = [spec.name for spec in specs] if self._inputs.has_input_names() else rows.columns
        columns = {
            name: _column_as(rows[name], spec.type, name)
            for name, spec in zip(names, specs, strict=True)
            if name in rows
        }
        return pd.DataFrame(columns, index=rows.index)


def _flat(values: Any, rows: int) -> Any:
    if np.ma.isMaskedArray(values):
        values = np.ma.filled(values.astype(np.float64), np.nan)
    array = np.asarray(values).reshape(rows, -1)
    return array[:, 0] if array.shape[1] == 1 else array


def _check_numbers(values: list[Any]) -> None:
    if any(isinstance(value, (str, bytes)) for value in values):
        raise ValueError("it answers with texts: make numbers of them with custom_model")


def _tensor(column: Any, spec: Any) -> Any:
    values = np.array(column.tolist())
    if values.dtype.kind in "fiub":
        values = _numbers_as(values.astype(np.float64), spec.type, spec.name)
    return values.reshape(len(column), *spec.shape[1:])


def _column_as(column: Any, kind: Any, name: str) -> Any:
    """A column in a type of MLflow. Texts and types that it does not convert stay as they are."""
    if (item := getattr(kind, "dtype", None)) is not None and hasattr(item, "to_numpy"):  # a list
        if item.name not in _NUMBERS:
            return column
        lists = [
            _numbers_as(np.array(items, np.float64), item.to_numpy(), name)
            if isinstance(items, list)
            else None
            for items in column
        ]
        return pd.Series(lists, index=column.index, dtype=object)
    if column.dtype.kind != "f" or getattr(kind, "name", "") not in _NUMBERS:
        return column
    if kind.name == "boolean" and column.hasnans:  # the only type beside floats that has gaps
        flags = _numbers_as(column.fillna(0).to_numpy(), np.dtype(bool), name).astype(object)
        return pd.Series(np.where(column.isna(), None, flags), index=column.index, dtype=object)
    return _numbers_as(column.to_numpy(), kind.to_numpy(), name)


def _numbers_as(values: Any, dtype: Any, name: str) -> Any:
    """Converts floats. Raises ValueError if a value would become another, apart from rounding."""
    with np.errstate(invalid="ignore", over="ignore"):
        converted = values.astype(dtype)
    if dtype.kind in "iub" and (changed := values[converted != values]).size:
        value = "a missing value" if np.isnan(changed[0]) else f"{changed[0]:g}"
        raise ValueError(
            f"{name} has {value}, but the model's signature says {dtype.name}: "
            "fill or convert it with columns= in model.py, or log the model with it as a double"
        )
    return converted


class Labels:
    """A pipeline of Transformers that classifies texts: a probability for each of its labels."""

    def load(self, folder: Path) -> None:
        """Reads the model and its tokenizer."""
        from mlflow.transformers import load_model

        self._pipeline = load_model(str(folder))
        self._places = self._pipeline.model.config.label2id

    def predict(self, rows: Any) -> Any:
        """The probabilities, with the labels as columns if the model has names for them."""
        texts = rows.iloc[:, 0].fillna("").tolist()
        scores = np.zeros((len(texts), len(self._places)))
        for row, answer in zip(scores, self._pipeline(texts, top_k=None), strict=True):
            for each in answer:
                row[self._places[each["label"]]] = each["score"]
        labels = sorted(self._places, key=self._places.get)
        is_numbered = labels == [f"LABEL_{index}" for index in range(len(labels))]
        return pd.DataFrame(scores, columns=None if is_numbered else labels)
