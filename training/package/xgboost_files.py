"""Reads categories and reorders classes in XGBoost model files, without loading XGBoost."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from itertools import accumulate, pairwise
from typing import Any

import numpy as np
import orjson

from tondo.features.errors import DamagedData
from tondo.training.package.structure.forest import LEAF

Learner = Mapping[str, Any]
_INTEGER_DTYPES = dict(
    enumerate((f"{u}int{bits}" for bits in (8, 16, 32, 64) for u in ("", "u")), 9)
)
"""NumPy integer type names by XGBoost type code."""


def tree_section(learner: Learner) -> Any:
    """Returns the model section that contains the trees and categories."""
    booster = learner["gradient_booster"]
    return booster.get("gbtree", booster)["model"]


def scores_per_row(learner: Learner) -> int:
    """Returns the number of scores that a model produces per row."""
    params = learner["learner_model_param"]
    return max(int(params["num_class"]), int(params.get("num_target", 1)), 1)


def quantile_levels(learner: Learner) -> list[float]:
    """Returns a model's quantile levels, or [] for non-quantile objectives."""
    levels = learner["objective"].get("quantile_loss_param", {}).get("quantile_alpha", "[]")
    return [float(level) for level in levels.strip("[]()").split(",") if level.strip()]


def categorical_input_indexes(learner: Learner) -> set[int]:
    """Returns the indexes of the inputs used in categorical splits."""
    return {
        int(tree["split_indices"][node])
        for tree in tree_section(learner).get("trees", ())
        for node in tree["categories_nodes"]
    }


def stored_categories(
    learner: Learner, get_values: Callable[[int], Sequence[object]]
) -> dict[int, list[Any]]:
    """Returns each categorical input's pandas categories (stored by XGBoost 3.1 and later).

    ``get_values`` returns an input's values in the family's data. Raises DamagedData if truncated
    category names cannot be recovered.
    """
    categories: dict[int, list[Any]] = {}
    for index, encoding in enumerate(tree_section(learner).get("cats", {}).get("enc", ())):
        values = np.asarray(encoding.get("utf8_bytes", encoding.get("values")), np.int64)
        content = values.astype(np.uint8).tobytes()
        offsets = [*map(int, encoding.get("offsets", ()))]
        if len(offsets) > 1 and "utf8_bytes" in encoding:
            categories[index] = [content[start:end].decode() for start, end in pairwise(offsets)]
        elif len(offsets) > 1:
            category_names = _decode_category_names(content, offsets, partial(get_values, index))
            if category_names is None:
                name = (learner.get("feature_names") or {index: index})[index]
                raise DamagedData(
                    f"XGBoost truncated the category names of column {name} because they are not "
                    "ASCII, and they cannot be recovered from the family's data",
                    "Encode the column with OrdinalEncoder in a scikit-learn pipeline, and import "
                    "the pipeline.",
                )
            categories[index] = category_names
        elif values.size:
            categories[index] = values.tolist()
    return categories


def category_dtype(learner: Learner, index: int) -> str | None:
    """Returns the NumPy type of an input's integer categories, or None for other types."""
    return _INTEGER_DTYPES.get(tree_section(learner)["cats"]["enc"][index].get("type"))


def _decode_category_names(
    content: bytes, offsets: Sequence[int], get_values: Callable[[], Sequence[object]]
) -> list[str] | None:
    """Decodes stored category names, or returns None if they cannot be recovered.

    XGBoost 3.2 computes offsets in characters but stores only that many bytes, which truncates
    non-ASCII names. They are restored from the family's values if the match is unambiguous.
    """
    bounds = list(pairwise(offsets))
    names_by_bytes = [content[start:end].decode(errors="replace") for start, end in bounds]
    if content.isascii():
        return names_by_bytes
    values = {text for text in get_values() if isinstance(text, str)}
    decoded_text = content.decode(errors="ignore")
    names_by_characters = [
        decoded_text[start:end] for start, end in bounds if end <= len(decoded_text)
    ]
    is_valid = "".join(names_by_bytes).encode() == content
    if is_valid and len(values.intersection(names_by_bytes)) > len(
        values.intersection(names_by_characters)
    ):
        return names_by_bytes
    unmatched_values = sorted(values.difference(names_by_characters))
    candidate_lists = [
        [
            text
            for text in unmatched_values
            if len(text) == end - start and text.startswith(decoded_text[start:])
        ]
        for start, end in bounds[len(names_by_characters) :]
    ]
    unique_matches = [candidates[0] for candidates in candidate_lists if len(candidates) == 1]
    # pandas sorts categories by default.
    for names in (names_by_characters + unique_matches, sorted(values)):
        offsets_match = [0, *accumulate(map(len, names))] == list(offsets)
        if (
            offsets_match
            and len(set(names)) == len(names)
            and "".join(names).encode().startswith(content)
        ):
            return names
    return None


def select_classes(learner: Learner, indexes: Sequence[int]) -> None:
    """Reorders a model's classes in place. Selecting class 0 inverts a binary model."""
    params, model = learner["learner_model_param"], tree_section(learner)
    base_scores = np.atleast_1d(orjson.loads(params["base_score"]))
    if len(indexes) > 1:
        model["tree_info"] = [indexes.index(class_index) for class_index in model["tree_info"]]
        base_scores = base_scores[list(indexes)] if len(base_scores) > 1 else base_scores
    elif learner["objective"]["name"] in ("binary:logistic", "reg:logistic"):
        base_scores = 1 - base_scores
        for tree in model["trees"]:
            nodes = zip(tree["split_conditions"], tree["left_children"], strict=True)
            tree["split_conditions"] = [-value if left == LEAF else value for value, left in nodes]
            tree["base_weights"] = [-weight for weight in tree["base_weights"]]
    else:
        raise DamagedData(
            f"the model's objective {learner['objective']['name']} has no class 0",
            "Remove --positive-class.",
        )
    params["base_score"] = orjson.dumps(base_scores.tolist()).decode()
