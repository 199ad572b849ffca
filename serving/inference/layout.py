"""Converts an input tensor from the client's column layout to the model's.

The order of columns and the codes of categories can change with every version. A client that
sends the ``columns`` and ``categories`` that it read from the metadata is not affected.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import numpy as np
from numpy.typing import NDArray

from tondo.features.errors import BadInput
from tondo.training.package.columns import category_encoder

CategoryCodes = Mapping[str, Mapping[str, int]]
"""The code of each category, by column."""
_METADATA_HINT = "Copy the input's parameters from the model's metadata."


def to_model_layout(
    values: NDArray[np.generic],
    parameters: Mapping[str, object],
    columns: Sequence[str],
    codes: CategoryCodes,
) -> NDArray[np.float64]:
    """Reorders columns and remaps category codes for the model. Raises BadInput on a mismatch."""
    numbers = values.astype(np.float64)
    if "columns" in parameters:
        # Indexing alone returns a column-major array, and runtimes get row-major ones elsewhere.
        numbers = np.ascontiguousarray(numbers[:, column_order(parameters, columns)])
    categories = parameters.get("categories")
    if categories is not None and not (
        isinstance(categories, dict) and categories.keys() == codes.keys()
    ):
        names = ", ".join(codes) or "none"
        raise BadInput(
            f"categories must list the model's categorical columns ({names})", _METADATA_HINT
        )
    for name, model_codes in codes.items():
        column = numbers[:, columns.index(name)]
        if isinstance(categories, dict):
            _recode(
                name,
                column,
                _require_string_list(categories[name], f"categories.{name}"),
                model_codes,
            )
        else:
            _check_codes(name, column, len(model_codes))
    return numbers


def column_order(parameters: Mapping[str, object], columns: Sequence[str]) -> list[int]:
    """Returns each model column's index in the tensor. Raises BadInput if the columns differ."""
    if "columns" not in parameters:
        return list(range(len(columns)))
    client_columns = _require_string_list(parameters["columns"], "columns")
    if sorted(client_columns) != sorted(columns):
        message = f"the input has the columns {', '.join(client_columns)}"
        raise BadInput(f"{message}, but the model expects {', '.join(columns)}", _METADATA_HINT)
    indexes = {name: index for index, name in enumerate(client_columns)}
    return [indexes[name] for name in columns]


def _require_string_list(value: object, parameter: str) -> list[str]:
    if not isinstance(value, list) or not all(isinstance(name, str) for name in value):
        raise BadInput(f"the parameter {parameter} must be a list of strings", _METADATA_HINT)
    return value


def _recode(
    name: str,
    column: NDArray[np.float64],
    categories: Sequence[str],
    model_codes: Mapping[str, int],
) -> None:
    """Remaps the client's category codes to the model's codes in place."""
    _check_codes(name, column, len(categories))
    mapping = np.array(
        list(map(category_encoder(model_codes), categories)), np.float64
    )  # None becomes NaN
    is_present = ~np.isnan(column)
    column[is_present] = mapping[column[is_present].astype(np.intp)]


def _check_codes(name: str, values: NDArray[np.float64], count: int) -> None:
    """Raises BadInput for an invalid code, which the model would read as another category."""
    is_valid = np.isnan(values) | ((values >= 0) & (values < count) & (values == np.floor(values)))
    if not is_valid.all():
        raise BadInput(
            f"{values[~is_valid][0]:g} is not a valid category code for column {name!r}",
            f"Send an index into the category list (0 to {count - 1}), or NaN for any other value.",
        )
