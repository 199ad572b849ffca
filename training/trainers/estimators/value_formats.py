"""Finds columns that an opaque estimator ignores or expects in a different format.

The estimator's categories cannot be inspected, but a value that it does not know gets the same
prediction as a dummy value.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any

import numpy as np
import pandas as pd
import pyarrow as pa

from tondo.features.errors import BadInput
from tondo.features.findings import Finding
from tondo.features.language.expressions import Col, Expr, when
from tondo.features.values.dtypes import DType
from tondo.training.package.arrays import Floats
from tondo.training.package.columns import (
    NUMERIC_DTYPES,
    STRING_DTYPE,
    MatrixColumn,
    compute_column,
)
from tondo.training.package.file_columns import join_names
from tondo.training.package.fitted_types import FamilyRows
from tondo.training.package.own_code.values import build_model_frame
from tondo.training.trainers.estimators.reference import NoAnswer, ReferenceEstimator

if TYPE_CHECKING:
    from tondo.training.dataset import Dataset

_SAMPLE_ROWS, _SAMPLE_VALUES, _TIMEOUT_S = 48, 12, 30
_DUMMY_VALUES = (98_761, 98_767)
_PADDING_WIDTHS = range(2, 11)


@dataclass(frozen=True, slots=True)
class _ValueFormat:
    """A candidate column conversion. ``source`` is its code, with ``{0}`` for the column."""

    source: str
    convert: Callable[[Expr], Expr]


@dataclass(frozen=True, slots=True, eq=False)
class _ColumnProbe:
    """Tests an estimator by substituting values into column ``name`` of sample rows."""

    reference: ReferenceEstimator
    rows: Any
    name: str

    def answers(self, values: Sequence[Any], *, is_respelled: bool) -> Floats:
        """Returns one row of predictions per test value. Raises NoAnswer on failure."""
        reference, column = self.reference, pd.Series(values)
        if is_respelled:
            forms = {n: form for n, form in reference.about["forms"].items() if n != self.name}
            reference = ReferenceEstimator(reference.estimator, {**reference.about, "forms": forms})
        elif not isinstance(values[0], str):
            column = column.astype(np.float64)
        rows = pd.concat([self.rows] * len(values), ignore_index=True)
        rows[self.name] = column.repeat(len(self.rows)).to_numpy()
        return reference.answers(rows).reshape(len(values), -1)

    def recognized_indexes(
        self, values: Sequence[Any], dummies: Sequence[Any], *, is_respelled: bool = False
    ) -> set[int]:
        """Returns the indexes of the values that the estimator recognizes. Raises NoAnswer."""
        predictions = self.answers(values, is_respelled=is_respelled)
        if all(_all_close(row, predictions[0]) for row in predictions):
            return set()
        if dummies:
            with suppress(NoAnswer):  # the estimator rejects unknown values
                dummy_scores, other_dummy_scores = self.answers(dummies, is_respelled=is_respelled)
                if _all_close(dummy_scores, other_dummy_scores):
                    return {
                        i for i, row in enumerate(predictions) if not _all_close(row, dummy_scores)
                    }
        return set(range(len(values)))


def input_format_remarks(
    reference: ReferenceEstimator,
    dataset: Dataset,
    served_columns: Sequence[MatrixColumn],
    encoded_columns: Container[str],
) -> Iterator[Finding]:
    """Yields warnings about inputs that have no effect on the estimator's predictions.

    ``served_columns`` holds the inputs after imputation. Columns in ``encoded_columns`` are skipped
    because their categories are known. Raises BadInput if the estimator expects a different format.
    """
    family, table = FamilyRows(dataset.plan, dataset.train.table), dataset.validate.table
    sample = table.take(np.arange(0, len(table), 1 + len(table) // _SAMPLE_ROWS))
    rows, deadline = (
        build_model_frame(dataset.plan, served_columns, sample),
        time.monotonic() + _TIMEOUT_S,
    )
    ignored_names, skipped_names, fixes = [], [], {}
    for column in dataset.inputs:
        name, dtype = column.name, family.dtype(column)
        if name in encoded_columns or dtype not in (*NUMERIC_DTYPES, STRING_DTYPE):
            continue
        if time.monotonic() > deadline:
            skipped_names.append(name)
            continue
        if len(values := _sample_values(family.values(column))) < 2:
            continue
        probe = _ColumnProbe(reference, rows, name)
        with suppress(NoAnswer):
            known_indexes = probe.recognized_indexes(values, _dummy_values(dtype))
            if value_format := _find_better_format(probe, dtype, values, known_indexes):
                fixes[name] = value_format
            elif not known_indexes:
                ignored_names.append(name)
    if fixes:
        raise BadInput(
            f"the model ignores values of {join_names(fixes)} because it expects a different "
            "format than the family provides",
            _columns_hint(dataset.inputs, fixes),
        )
    if ignored_names:
        yield Finding(
            "input-values",
            f"the model reads {join_names(ignored_names)}, but no tested value changed its "
            "predictions",
            "Check that the values are formatted as in its training data",
        )
    if skipped_names:
        yield Finding(
            "input-values",
            f"timed out before checking whether the model responds to {join_names(skipped_names)}",
        )


def _sample_values(values: pa.Array) -> list[Any]:
    """Returns a column's most frequent values plus an evenly spaced sample of its range."""
    counts = Counter(value for value in values.drop_null().to_pylist() if value == value)
    sorted_values, top_counts = sorted(counts), dict(counts.most_common(_SAMPLE_VALUES))
    return sorted(
        {
            *top_counts,
            *sorted_values[:: 1 + len(sorted_values) // _SAMPLE_VALUES],
            *sorted_values[-1:],
        }
    )


def _dummy_values(dtype: DType) -> list[Any]:
    if dtype == STRING_DTYPE:
        return [str(number) for number in _DUMMY_VALUES]
    return [*_DUMMY_VALUES] if dtype == "int" else []


def _find_better_format(
    probe: _ColumnProbe, dtype: DType, values: Sequence[Any], known_indexes: set[int]
) -> _ValueFormat | None:
    """Returns the conversion that yields the most recognized values, or None if none helps."""
    best_format, count, table = (
        None,
        len(values),
        pa.table({"value": [*values, *_dummy_values(dtype)]}),
    )
    for value_format in _candidate_formats(dtype):
        if len(known_indexes) == count:
            break
        new_values = compute_column(
            value_format.convert(Col("value")), {"value": dtype}, table
        ).to_pylist()
        if None in new_values[:count] or (
            dtype != STRING_DTYPE and len(set(new_values[:count])) < count
        ):
            continue
        dummies = (
            [] if None in new_values or isinstance(new_values[0], bool) else new_values[count:]
        )
        if known_indexes and not dummies:  # no baseline for identifying known values
            continue
        with suppress(NoAnswer):
            if (
                matches := probe.recognized_indexes(new_values[:count], dummies, is_respelled=True)
            ) > known_indexes:
                best_format, known_indexes = value_format, matches
    return best_format


def _candidate_formats(dtype: DType) -> Iterator[_ValueFormat]:
    """Yields conversions to try. Strings come first: nulls turn ints and bools into floats."""
    if dtype == "float":
        return
    if dtype == STRING_DTYPE:
        yield _ValueFormat("{0}.lower()", Expr.lower)
        yield _ValueFormat("{0}.upper()", Expr.upper)
        yield _ValueFormat("{0}.strip()", Expr.strip)
    int_source = "{0}" if dtype == "int" else "{0}.cast(int)"
    bool_source = "{0}" if dtype == "bool" else "{0}.cast(bool)"
    yield _ValueFormat(f"{int_source}.cast(str)", lambda x: x.cast(int).cast(str))
    yield _ValueFormat("{0}.cast(float).cast(str)", lambda x: x.cast(float).cast(str))
    for true_text, false_text in (("True", "False"), ("true", "false"), ("TRUE", "FALSE")):
        source = (
            f'when({bool_source}).then("{true_text}")'
            f'.when(~{bool_source}).then("{false_text}").otherwise(None)'
        )
        if dtype != STRING_DTYPE:
            yield _ValueFormat(source, partial(_bool_to_string, true_text, false_text))
    for width in _PADDING_WIDTHS if dtype != "bool" else ():
        yield _ValueFormat(
            f"when(({int_source} >= 0) & ({int_source} < {10**width}))"
            f".then(({int_source} + {10**width}).cast(str).substring(1, {width}))"
            ".otherwise({0}.cast(str))",
            partial(_zero_pad, width),
        )
    for target_type in ("int", "float", "bool"):
        if target_type != dtype:
            yield _ValueFormat(f"{{0}}.cast({target_type})", partial(Expr.cast, to=target_type))


def _bool_to_string(true_text: str, false_text: str, column: Expr) -> Expr:
    flag = column.cast(bool)
    return when(flag).then(true_text).when(~flag).then(false_text).otherwise(None)


def _zero_pad(width: int, column: Expr) -> Expr:
    number, limit = column.cast(int), 10**width
    padded_string = (number + limit).cast(str).substring(1, width)
    return when((number >= 0) & (number < limit)).then(padded_string).otherwise(column.cast(str))


def _columns_hint(columns: Sequence[MatrixColumn], fixes: Mapping[str, _ValueFormat]) -> str:
    """Builds a hint with a corrected ``columns=`` setting, which must list every input."""
    entries = []
    for column in columns:
        source = f'col("{column.expr.name}")' if isinstance(column.expr, Col) else "(…)"
        fix = fixes.get(column.name)
        entries.append(f'"{column.name}": {fix.source.format(source) if fix else source}')
    text = ", ".join(entries)
    imports = "col and when" if "when(" in text else "col"
    suffix = ", where … is the column's current expression" if "…" in text else ""
    return f"In model.py, import {imports} from tondo.features, and set columns={{{text}}}{suffix}"


def _all_close(left: Floats, right: Floats) -> bool:
    return bool(np.allclose(left, right, rtol=1e-6, atol=1e-12, equal_nan=True))
