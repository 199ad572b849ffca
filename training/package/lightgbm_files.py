"""Parses and edits LightGBM model files as plain text."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any

import numpy as np
import orjson

from tondo.features.errors import BadInput, DamagedData
from tondo.training.package.answer import Answer
from tondo.training.package.arrays import Floats
from tondo.training.package.columns import NUMERIC_DTYPES, STRING_DTYPE, MatrixColumn
from tondo.training.package.fitted_types import FamilyRows, as_categories, as_numbers

_TREE_MARKER, _END_MARKER = "\nTree=", "\nend of trees"
_SCORE_FIELDS = ("leaf_value", "internal_value", "leaf_const", "leaf_coeff")
_ONE_VS_ALL_OBJECTIVES = ("multiclassova", "multiclass_ova", "ova", "ovr")
_MAX_FLOAT32 = float(np.finfo(np.float32).max)


def read_field(text: str, name: str) -> list[str]:
    """Returns the values on the first ``name=…`` line, or [] if there is no such line."""
    line = re.search(rf"^{name}=(.*)$", text, re.MULTILINE)
    return [word for word in line[1].strip().split(" ") if word] if line else []


def quantile_levels(text: str) -> list[float]:
    """Returns a quantile model's level as a one-item list, or [] for other models."""
    level = re.search(r"^\[alpha: ([\d.]+)\]", text, re.MULTILINE)
    return [float(level[1])] if level and read_field(text, "objective")[:1] == ["quantile"] else []


def check_objective(objective: object, answer: Answer) -> None:
    """Rejects one-vs-all objectives for multiclass families, raising BadInput."""
    if objective in _ONE_VS_ALL_OBJECTIVES and answer.kind == "classes":
        raise BadInput(
            f"the model's objective {objective} scores classes independently, so its "
            "probabilities do not add up to 1",
            "Train the model with the objective multiclass, or normalize the probabilities in a "
            "custom_model class.",
        )


def split_thresholds(text: str) -> dict[int, Floats]:
    """Returns the sorted numeric split thresholds by input index."""
    thresholds = defaultdict(set)
    for tree in _split_sections(text)[1]:
        names = ("split_feature", "threshold", "decision_type")
        for index, threshold, kind in zip(*(read_field(tree, name) for name in names), strict=True):
            if not int(kind) & 1 and abs(float(threshold)) < _MAX_FLOAT32:
                thresholds[int(index)].add(float(threshold))
    return {index: np.array(sorted(values)) for index, values in thresholds.items()}


def stored_categories(
    text: str, columns: Sequence[MatrixColumn | None], rows: FamilyRows
) -> dict[int, list[Any]]:
    """Returns the pandas categories of each categorical input, by input index.

    ``columns`` contains the family's column for each input, or None if a pipeline computes the
    input. LightGBM stores category lists in input order but without input names, and treats ordered
    categories as numeric, so the mapping must be inferred. Raises BadInput if it is impossible or
    ambiguous.
    """
    line = re.search(r"^pandas_categorical:(.*)$", text, re.MULTILINE)
    category_lists: list[list[Any]] = (orjson.loads(line[1]) if line else None) or []
    if not category_lists:
        return {}
    ranges = read_field(text, "feature_infos")
    categorical_inputs = [
        index for index, info in enumerate(ranges) if info[0] != "[" and info != "none"
    ]
    string_inputs = {
        i for i, column in enumerate(columns) if column and not _is_numeric(column, rows)
    }

    def covers_values(index: int, categories: Sequence[Any], fraction: float) -> bool:
        """Whether more than ``fraction`` of an input's distinct values are in ``categories``."""
        column = columns[index]
        if not _could_be_codes(ranges[index], len(categories)):
            return False
        if column is None or rows.dtype(column) not in (*NUMERIC_DTYPES, STRING_DTYPE):
            return column is None and fraction < 0
        try:
            category_column = as_categories(column, categories, rows)
        except BadInput:
            return False
        values = set(rows.distinct_values(category_column))
        return len(values.intersection(category_column.categories or ())) > fraction * max(
            len(values), 1
        )

    known_categorical, thresholds = string_inputs.union(categorical_inputs), split_thresholds(text)

    def has_all_codes(index: int, count: int) -> bool:
        """Whether an input's training values span the codes 0 to ``count - 1``."""
        doubled_thresholds = 2 * thresholds.get(index, np.empty(0))
        has_integer_splits = len(doubled_thresholds) > 0 and np.allclose(
            doubled_thresholds, doubled_thresholds.round()
        )
        return has_integer_splits and ranges[index] == f"[0:{count - 1}]"

    def is_candidate(index: int, categories: Sequence[Any], fraction: float) -> bool:
        """Whether an input is a plausible match for a category list.

        Inputs that span every code are preferred, because any binary column would match categories
        such as 0, 1, 2.
        """
        count = len(categories)
        is_code_range = list(categories) == list(range(count))
        if is_code_range and index not in known_categorical and ranges[index] != f"[0:{count - 1}]":
            other_inputs = [
                i for i in thresholds.keys() - known_categorical if has_all_codes(i, count)
            ]
            unbinned_count = sum(
                covers_values(i, categories, -1) and not covers_values(i, categories, 0.5)
                for i in other_inputs
            )
            if unbinned_count >= sum(
                len(category_list) == count for category_list in category_lists
            ):
                return False
        return covers_values(index, categories, fraction)

    # From the strongest evidence to the weakest. In the last, some inputs were raw codes.
    for required_inputs, fraction in (
        (known_categorical, 0.5),
        (known_categorical, 0),
        (known_categorical, -1),
        (string_inputs, 0),
    ):
        accepts = partial(is_candidate, fraction=fraction)
        matches = _find_assignments(category_lists, len(ranges), required_inputs, accepts)
        if len(matches) == 1:
            return dict(zip(matches[0], category_lists, strict=True))
        if matches:
            break
    raise _unmatched_error(category_lists)


def _unmatched_error(category_lists: Sequence[Sequence[Any]]) -> BadInput:
    preview = "; ".join(
        ", ".join(map(str, categories[:3])) + ", …" for categories in category_lists[:5]
    )
    return BadInput(
        f"the model was fitted on {len(category_lists)} pandas category columns ({preview}), "
        "which cannot be matched unambiguously to the family's columns",
        "Map these columns to the model's categories with columns= in model.py, or import a "
        "scikit-learn pipeline that encodes them with OrdinalEncoder.",
    )


def _is_numeric(column: MatrixColumn, rows: FamilyRows) -> bool:
    try:
        as_numbers(column, rows)
    except BadInput:
        return False
    return True


def _could_be_codes(info: str, count: int) -> bool:
    """Returns whether an input's training values are valid codes for ``count`` categories."""
    if info == "none":
        return True
    values = [float(value) for value in info.strip("[]").split(":")]
    return all(value.is_integer() and -1 <= value < count for value in values)


def _find_assignments(
    category_lists: Sequence[Sequence[Any]],
    input_count: int,
    required_inputs: set[int],
    is_candidate: Callable[[int, Sequence[Any]], bool],
) -> list[tuple[int, ...]]:
    """Finds assignments of category lists to inputs that cover all ``required_inputs`` inputs.

    Returns at most two assignments, which is enough to detect ambiguity.
    """
    assignments: dict[int, list[tuple[int, ...]]] = {
        0: [()]
    }  # by the number of lists that are placed
    for index in range(input_count):
        with_input = {
            count + 1: [(*assignment, index) for assignment in prefixes]
            for count, prefixes in assignments.items()
            if count < len(category_lists) and is_candidate(index, category_lists[count])
        }
        without_input: Mapping[int, list[tuple[int, ...]]] = (
            {} if index in required_inputs else assignments
        )
        assignments = {
            n: [*with_input.get(n, ()), *without_input.get(n, ())][:2]
            for n in {*with_input, *without_input}
        }
    return assignments.get(len(category_lists), [])


def rewrite_model(text: str, indexes: Sequence[int] = ()) -> str:
    """Rewrites a model to return the given classes in order.

    For a binary model, selecting class 0 negates the raw score.
    """
    header, trees, footer = _split_sections(text)
    if len(indexes) > 1:
        round_starts = range(0, len(trees), len(indexes))
        trees = [trees[start + index] for start in round_starts for index in indexes]
    elif list(indexes) == [0]:
        if (objective := read_field(header, "objective")[0]) not in ("binary", "cross_entropy"):
            raise DamagedData(
                f"its objective {objective} has no class 0", "Remove --positive-class."
            )
        for name in _SCORE_FIELDS:
            trees = [_map_field(tree, name, lambda value: -value) for tree in trees]
    header = re.sub(r"\ntree_sizes=.*", "", header)  # offsets of the trees, which are optional
    return (
        header
        + "".join(f"{_TREE_MARKER}{number}\n{tree}" for number, tree in enumerate(trees))
        + footer
    )


def _map_field(tree: str, name: str, transform: Callable[[float], float]) -> str:
    line = f"{name}=" + " ".join(
        f"{transform(float(word)):.17g}" for word in read_field(tree, name)
    )
    return re.sub(rf"^{name}=.*$", line, tree, flags=re.MULTILINE)


def _split_sections(text: str) -> tuple[str, list[str], str]:
    """Splits a model file into its header, tree bodies and footer."""
    body, end_marker, footer = text.partition(_END_MARKER)
    header, *trees = body.split(_TREE_MARKER)
    return header, [tree.partition("\n")[2] for tree in trees], end_marker + footer
