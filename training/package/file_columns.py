"""Matches a model file's input names to its family's columns."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence

from tondo.features.errors import BadInput
from tondo.features.language.expressions import Col
from tondo.training.package.columns import MatrixColumn

_LIST_ITEM_PATTERN = re.compile(r"(.+?)(?:\[(\d+)\]|[._](\d+))")
"""Matches the name of a list item. XGBoost does not allow brackets in names."""
_DEFAULT_PREFIXES = ("f", "Column_", "")
"""The prefixes that libraries use when generating names for unnamed columns."""
_GENERIC_NAME_PATTERN = re.compile(
    r".*(input|feature|tensor|matrix|placeholder|onnx::|serving_default).*"
    r"|(l_)?([a-z]|xs|xb|in|inp|args?|batch|data|feats?|obs|rows?|samples?|src|values?|x_(in|train|test))?[\W\d_]*",
    re.IGNORECASE,
)
"""Generic tensor names, which do not identify a column."""
_MAX_LISTED_NAMES = 20


def are_default_names(names: Sequence[str]) -> bool:
    """Returns whether column names are absent or auto-generated, such as f0 and f1."""
    default_names = (
        [f"{prefix}{index}" for index in range(len(names))] for prefix in _DEFAULT_PREFIXES
    )
    return not names or list(names) in default_names


def has_meaningful_names(names: Sequence[str], columns: Sequence[MatrixColumn]) -> bool:
    """Returns whether a model file has meaningful column names.

    Auto-generated names such as ``f0`` count only if the family also uses them.
    """
    return not are_default_names(names) or bool(
        names and {*names} <= _columns_by_alias(columns).keys()
    )


def is_generic_tensor_name(tensor: str) -> bool:
    """Returns whether a tensor name is empty or a generic placeholder such as ``X``."""
    return bool(_GENERIC_NAME_PATTERN.fullmatch(tensor))


def tensor_columns(name: str, width: int, columns: Sequence[MatrixColumn]) -> list[str]:
    """Derives column names from the name of a model's only input tensor.

    Returns [] if the inputs are positional. ``width`` is the tensor's column count, or 0 if
    unspecified.
    """
    column = _columns_by_alias(columns).get(name)
    if column is None:
        return []
    if column.length is not None:
        return [f"{name}[{item}]" for item in range(width or 1)]
    return [name] if width == 1 or not (width or is_generic_tensor_name(name)) else []


def match_columns(
    names: Sequence[str],
    columns: Sequence[MatrixColumn],
    optional_columns: Sequence[MatrixColumn] = (),
) -> list[MatrixColumn]:
    """Resolves a model file's input names to family columns, in the file's order.

    Accepts column names, ``view__feature``, ``view:feature``, and a bare ``feature`` if it is
    unambiguous. Raises BadInput for unknown names. The error also lists any non-optional columns
    that the file does not use.
    """
    columns_by_name = _columns_by_alias([*columns, *optional_columns])
    positions = [_resolve_input(name, columns_by_name) for name in names]
    used_columns = list(dict.fromkeys(column for column, _ in filter(None, positions)))
    unknown_names = [
        name for name, position in zip(names, positions, strict=True) if position is None
    ]
    missing_names = [column.name for column in columns if column not in used_columns]
    if unknown_names:
        raise BadInput(
            f"the file has {join_names(names)}, but the family has "
            f"{join_names(column.name for column in (*columns, *optional_columns))}"
            f"{_describe_missing('family', unknown_names)}"
            f"{_describe_missing('file', missing_names)}",
            "Rename the file's columns to match the family's, or declare the model's inputs "
            "with columns= in model.py. Nothing was registered.",
        )
    sizes = Counter(column for column, _ in filter(None, positions))
    if positions != [(column, item) for column in used_columns for item in range(sizes[column])]:
        raise BadInput(
            f"the items of a list are out of order in the file: {join_names(names)}",
            "Keep each list's items adjacent and in index order.",
        )
    return used_columns


def unused_columns(names: Iterable[str], columns: Sequence[MatrixColumn]) -> list[str]:
    """Returns the names of the family's columns that ``names`` does not refer to."""
    columns_by_name = _columns_by_alias(columns)
    used_columns = {columns_by_name[name].name for name in names if name in columns_by_name}
    return [column.name for column in columns if column.name not in used_columns]


def _columns_by_alias(columns: Sequence[MatrixColumn]) -> dict[str, MatrixColumn]:
    columns_by_name = {column.name: column for column in columns}
    passthrough_columns = {c.expr.name: c for c in columns if isinstance(c.expr, Col)}
    feature_counts = Counter(output.partition("__")[2] for output in passthrough_columns)
    for output, column in passthrough_columns.items():
        view, _, feature = output.partition("__")
        aliases = [
            output,
            f"{view}:{feature}",
            *([feature] if feature_counts[feature] == 1 else []),
        ]
        for name in aliases:
            columns_by_name.setdefault(name, column)
    # LightGBM replaces spaces in names, and skl2onnx all punctuation. That can make names equal.
    sanitized_names = {(re.sub(p, "_", c.name), c.name) for c in columns for p in (" ", r"\W")}
    counts = Counter(spelling for spelling, _ in sanitized_names)
    return {
        spelling: columns_by_name[name]
        for spelling, name in sanitized_names
        if counts[spelling] == 1
    } | columns_by_name


def _resolve_input(
    name: str, columns_by_name: Mapping[str, MatrixColumn]
) -> tuple[MatrixColumn, int] | None:
    """Resolves an input name to its column and item index, or None if it is unknown."""
    column = columns_by_name.get(name)
    if column is not None and column.length is None:
        return column, 0
    item_match = _LIST_ITEM_PATTERN.fullmatch(name)
    column = columns_by_name.get(item_match[1]) if item_match else None
    if item_match is None or column is None or column.length is None:
        return None
    return column, int(item_match[2] or item_match[3])


def _describe_missing(side: str, names: Sequence[str]) -> str:
    return f"; the {side} lacks {join_names(names)}" if names else ""


def join_names(names: Iterable[str]) -> str:
    """Joins names for a message, truncating long lists."""
    all_names = list(names)
    suffix = (
        f" and {len(all_names) - _MAX_LISTED_NAMES} more"
        if len(all_names) > _MAX_LISTED_NAMES
        else ""
    )
    return ", ".join(all_names[:_MAX_LISTED_NAMES]) + suffix
