"""Keeps the decisions of an imported estimator exact when it is converted to ONNX.

Rounding to float32 moves a smooth function's result only a little, but can move a number across a
threshold. scikit-learn's trees and XGBoost round their inputs themselves. Transformers, LightGBM
and histogram boosting do not.
"""

from __future__ import annotations

from collections import defaultdict
from typing import Any

import numpy as np
import onnx
from onnx import TensorProto, helper, numpy_helper

from tondo.training.trainers.estimators.forms import tree_splits
from tondo.training.trainers.estimators.opaque import find_parts
from tondo.training.trainers.estimators.readers import InputStep

_COMPARISONS = ("TreeEnsemble", "Binarizer", "Less", "Greater")
"""Prefixes of the operators that compare numbers with thresholds."""


def needs_float64(estimator: Any, model: bytes) -> bool:
    """Whether an estimator's conversion to float32 could take another branch than it does."""
    nodes = onnx.load_model_from_string(model).graph.node
    return any(n.op_type.startswith(_COMPARISONS) for n in nodes) and reads_float64(estimator)


def reads_float64(estimator: Any) -> bool:
    """Whether an estimator is or contains a pipeline, or trees with float64 thresholds."""
    return any(hasattr(part, "steps") or has_float64_trees(part) for part in find_parts(estimator))


def has_float64_trees(estimator: Any) -> bool:
    """Whether an estimator is LightGBM or scikit-learn's histogram boosting."""
    return InputStep(estimator, ()).library == "lightgbm" or hasattr(estimator, "_predictors")


def restore_thresholds(model: Any, estimator: Any) -> bool:
    """Makes converted trees read float64, with the estimator's thresholds instead of rounded ones.

    Returns False, and changes nothing, unless each rounded threshold identifies its original.
    """
    originals = defaultdict[tuple[int, float], set[float]](set)
    for index, threshold in tree_splits(InputStep(estimator, ())):
        rounded = np.float32(threshold)
        if hasattr(estimator, "_predictors") and float(rounded) > threshold:  # skl2onnx rounds down
            rounded = np.nextafter(rounded, np.float32(-np.inf))
        originals[index, float(rounded)].add(threshold)
    (node,) = (each for each in model.graph.node if each.op_type.startswith("TreeEnsemble"))
    fields = {each.name: each for each in node.attribute}
    thresholds = np.array(fields["nodes_values"].floats, np.float64)
    splits = np.flatnonzero(np.array(fields["nodes_modes"].strings) == b"BRANCH_LEQ")
    for split in splits[np.isfinite(thresholds[splits])].tolist():
        matches = originals[fields["nodes_featureids"].ints[split], thresholds[split].item()]
        if len(matches) != 1:
            return False
        (thresholds[split],) = matches
    node.attribute.remove(fields["nodes_values"])
    tensor = numpy_helper.from_array(thresholds)
    node.attribute.append(helper.make_attribute("nodes_values_as_tensor", tensor))
    model.graph.input[0].type.tensor_type.elem_type = TensorProto.DOUBLE
    return True
