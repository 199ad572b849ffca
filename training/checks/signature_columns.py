"""Orders an imported model's columns according to its MLflow signature.

A model fitted on an array has no column names, so MLflow passes the columns in signature order.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace

from tondo.features.definitions.plan import ServicePlan
from tondo.features.errors import BadInput
from tondo.features.findings import Finding
from tondo.training.canvas import CanvasModel
from tondo.training.dataset import Dataset
from tondo.training.package import MatrixColumn, matrix_columns
from tondo.training.package.file_columns import join_names, match_columns
from tondo.training.steps import RunContext
from tondo.training.trainers.port import FittedModel


def with_signature_order(
    model: CanvasModel, names: Sequence[str], plan: ServicePlan
) -> CanvasModel:
    """Sets the model's columns to the signature's columns, if the family provides all of them."""
    if names:
        with suppress(BadInput):  # a pipeline may drop the others; see with_signature_check
            columns = match_columns(names, (), matrix_columns(plan, model.columns))
            return replace(model, columns={column.name: column.expr for column in columns})
    return model


def with_signature_check(model: CanvasModel, names: Sequence[str]) -> CanvasModel:
    """Wraps the ``train`` step to reject a file whose columns conflict with its signature."""
    if not names or (train := model.train) is None:
        return model

    def train_and_check(context: RunContext, dataset: Dataset) -> FittedModel:
        fitted_model = train(context, dataset)
        input_names = [column.name for column in fitted_model.columns or dataset.columns]
        # The fitted columns may be converted or renamed, so names are matched with the family's.
        signature_names = {
            *names,
            *(c.name for name in names for c in _matching_columns(name, dataset.inputs)),
        }
        if all(column in signature_names for column in input_names):
            return _with_order_remark(fitted_model, names, input_names, dataset)
        message = Finding(
            "input-order",
            f"the model's signature lists {join_names(names)}, but the model would receive "
            f"columns {join_names(input_names)} by position",
        )
        if any(column in signature_names for column in input_names):
            raise BadInput(str(message), "Declare the signature's columns as columns= in model.py.")
        return fitted_model.with_remarks(message)

    return replace(model, train=train_and_check)


def _with_order_remark(
    fitted_model: FittedModel, names: Sequence[str], input_names: Sequence[str], dataset: Dataset
) -> FittedModel:
    """Adds a warning if MLflow would silently pass a LightGBM model its columns out of order."""
    signature_names, used_names = (
        [column.name for name in name_list for column in _matching_columns(name, dataset.inputs)]
        for name_list in (names, input_names)
    )
    if (
        fitted_model.framework != "lightgbm"
        or signature_names == used_names
        or sorted(signature_names) != sorted(used_names)
    ):
        return fitted_model
    remark = Finding(
        "input-order",
        f"the model receives {join_names(input_names)} by name, as in training; MLflow "
        f"passes {join_names(names)} by position, so its predictions will differ",
    )
    return fitted_model.with_remarks(remark)


def _matching_columns(name: str, columns: Sequence[MatrixColumn]) -> list[MatrixColumn]:
    try:
        return match_columns([name], (), columns)
    except BadInput:
        return []
