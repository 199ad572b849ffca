"""ONNX converters for XGBoost and LightGBM estimators in scikit-learn pipelines."""

from __future__ import annotations

from functools import cache
from importlib import import_module
from typing import Any

from tondo.features.system.extras import is_module_missing

_BOOSTERS = (
    ("xgboost", "XGBClassifier", "XGBRegressor"),
    ("lightgbm", "LGBMClassifier", "LGBMRegressor"),
)


@cache
def register_boosters() -> None:
    """Registers ONNX converters for XGBoost and LightGBM, if they are installed."""
    if is_module_missing("onnxmltools"):
        return
    from skl2onnx import update_registered_converter
    from skl2onnx.common.shape_calculator import (
        calculate_linear_classifier_output_shapes,
        calculate_linear_regressor_output_shapes,
    )

    for library, classifier, regressor in _BOOSTERS:
        if is_module_missing(library):
            continue
        module = import_module(library)
        package = f"onnxmltools.convert.{library}.operator_converters"
        name = "XGBoost" if library == "xgboost" else "LightGbm"
        convert = getattr(import_module(f"{package}.{name}"), f"convert_{library}")
        update_registered_converter(
            getattr(module, classifier),
            f"{name}{classifier}",
            calculate_linear_classifier_output_shapes,
            convert,
            options={"nocl": [True, False], "zipmap": [True, False, "columns"]},
        )
        update_registered_converter(
            getattr(module, regressor),
            f"{name}{regressor}",
            calculate_linear_regressor_output_shapes,
            convert,
        )


def route_missing_values(model: Any, estimator: Any) -> None:
    """Patches an ONNX tree ensemble to route missing values as scikit-learn does.

    skl2onnx omits the direction that scikit-learn has chosen for each node.
    """
    members = getattr(estimator, "estimators_", [estimator])
    nodes = [node for node in model.graph.node if node.op_type.startswith("TreeEnsemble")]
    if len(nodes) != 1 or not all(hasattr(member, "tree_") for member in members):
        return
    attributes = {attribute.name: attribute.ints for attribute in nodes[0].attribute}
    goes_left = [member.tree_.missing_go_to_left.tolist() for member in members]
    ids = zip(attributes["nodes_treeids"], attributes["nodes_nodeids"], strict=True)
    attributes["nodes_missing_value_tracks_true"][:] = [goes_left[tree][node] for tree, node in ids]
