"""Matches a fitted model's named outputs to the outputs that its family declares."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from contextvars import ContextVar
from dataclasses import replace
from typing import TYPE_CHECKING

from tondo.features.errors import BadInput
from tondo.training.package.answer import EMBEDDING, Answer
from tondo.training.package.arrays import Floats
from tondo.training.package.child import with_retries
from tondo.training.package.class_matching import ClassOptions, match_classes
from tondo.training.package.failures import missing_signature_error
from tondo.training.package.file_columns import join_names
from tondo.training.package.output_matching import (
    OutputOptions,
    are_numbered,
    check_positive_output,
    describe_served_outputs,
    levels_warning,
    match_outputs,
    unmatched_outputs_error,
    unnamed_outputs_warning,
)
from tondo.training.package.own_code.archive import read_metadata, with_metadata
from tondo.training.package.own_code.main import BAD_RESULT_PREFIX, default_columns, find_column
from tondo.training.package.own_code.process import CodeFailed
from tondo.training.package.own_code.values import compile_value_table
from tondo.training.package.runtimes import open_runtime, temporary_model
from tondo.training.trainers.port import FittedModel

if TYPE_CHECKING:
    from tondo.training.dataset import Dataset

_SAMPLE_ROWS = 200
_IS_REBUILD = ContextVar("is_rebuild", default=False)


@contextmanager
def rebuild_mode() -> Iterator[None]:
    """Ignores output name mismatches, so that every registered version can be rebuilt."""
    token = _IS_REBUILD.set(True)
    try:
        yield
    finally:
        _IS_REBUILD.reset(token)


def select_output_columns(
    model: FittedModel,
    dataset: Dataset,
    options: OutputOptions,
    import_options: ClassOptions | None = None,
    *,
    lacks_signature: bool = False,
) -> FittedModel:
    """Configures a Python model to serve the result columns that the family declares.

    Raises BadInput if the names are ambiguous or conflict with the family. Pass ``import_options``
    only for imported models. With ``lacks_signature``, a failed prediction is reported as a missing
    MLflow signature.
    """
    answer = dataset.answer
    if model.framework != "python" or answer.kind == EMBEDDING:
        return model
    names, scores, labels = _predict_sample(model, dataset, lacks_signature)
    if not names:
        return model
    try:
        indexes = _output_indexes(names, answer, options, import_options)
        is_explicit = options.chosen or (import_options and import_options.positive)
        if answer.kind == "probability" and len(names) == 1 and scores is not None:
            hint = "Return the probability of the positive class."
            if not is_explicit:
                check_positive_output(names[0], options, scores, labels, hint)
    except BadInput:
        if _IS_REBUILD.get():
            return model
        raise
    if import_options is not None:
        is_named = indexes and (options.chosen or not are_numbered(names))
        served_names = [names[index] for index in indexes] if is_named else []
        remarks = [
            *describe_served_outputs(served_names, answer),
            levels_warning(served_names, answer),
        ]
        if answer.kind == "classes" and not indexes:
            remarks.append(unnamed_outputs_warning(names, answer))
        model = model.with_remarks(*remarks)
    elif scores is not None:
        # The choice changes the digest, so it is only recorded if it changes predictions.
        default_indexes = default_columns(names, answer.kind, answer.names) or ()
        # Quantiles are sorted anyway.
        normalize_order = sorted if answer.kind == "quantiles" else list
        indexes = () if normalize_order(default_indexes) == normalize_order(indexes) else indexes
    if not indexes or len(names) == 1:
        return model
    return replace(model, model=with_metadata(model.model, outputs=[names[i] for i in indexes]))


def _predict_sample(
    model: FittedModel, dataset: Dataset, lacks_signature: bool
) -> tuple[Sequence[str], Floats | None, Floats]:
    """Predicts sample rows and returns the output names, scores (None if unusable) and labels."""
    from tondo.training.package.own_code.runtime import OwnCodeRuntime

    validation_split, scores = dataset.validate, None
    rows = list(
        range(0, len(validation_split.label), max(1, len(validation_split.label) // _SAMPLE_ROWS))
    )
    prepare = compile_value_table(dataset.plan, model.columns or dataset.inputs)
    # Treat quantiles as plain values, so that the runtime is not wrapped to sort them.
    answer = dataset.answer
    answer = replace(answer, kind="values") if answer.kind == "quantiles" else answer
    with temporary_model("python", model.model) as file:
        if read_metadata(file)["class"] == "estimator:Estimator":  # it returns arrays
            return (), None, validation_split.label[rows]
        with closing(with_retries(lambda: open_runtime("python", file.parent, answer))) as runtime:
            assert isinstance(runtime, OwnCodeRuntime)
            try:
                scores = runtime.predict(prepare(validation_split.table.take(rows)))
            except CodeFailed as error:  # if other columns do not help, packaging reports it
                has_bad_result = BAD_RESULT_PREFIX in str(error) or "answers with texts" in str(
                    error
                )
                if lacks_signature and not has_bad_result:
                    raise missing_signature_error((c.name for c in model.columns), error) from None
            return runtime.result_names(), scores, validation_split.label[rows]


def _output_indexes(
    names: Sequence[str],
    answer: Answer,
    options: OutputOptions,
    import_options: ClassOptions | None,
) -> Sequence[int]:
    """Returns each output's column index; empty if outputs are matched by position."""
    if import_options and (import_options.positive or import_options.classes):
        if len(names) == 1:
            raise BadInput(
                "cannot select classes: the model returns one number per row",
                "Remove --positive-class and --classes, or wrap the model with custom_model.",
            )
        match = match_classes(names, answer, import_options)
        return match.indexes if match else ()
    if are_numbered(names) and not options.chosen:
        return ()
    if indexes := match_outputs(names, answer, options):
        return indexes
    if len(names) == len(answer.names):
        matches = [find_column(output_name, names) for output_name in answer.names]
        aligned_count = sum(match == index for index, match in enumerate(matches))
        if answer.kind == "quantiles" or aligned_count == len(names) - 1:
            return range(len(names))
    if import_options is not None:
        raise unmatched_outputs_error(names, answer)
    if answer.is_single:
        raise BadInput(
            f"predict returned the columns {join_names(names)}, but the column to serve "
            "cannot be inferred from the family's label",
            "Return only the column that the family predicts.",
        )
    raise BadInput(
        f"predict returned the columns {join_names(names)}, but the family expects "
        f"{join_names(answer.names)}",
        "Rename the columns to match, or return an array in this order.",
    )


def signature_order(
    names: Sequence[str], answer: Answer, options: OutputOptions
) -> tuple[int, ...]:
    """Returns the indexes of the family's outputs in MLflow's output signature.

    The result is empty if the signature does not name them. Raises BadInput if the match is
    ambiguous.
    """
    if not names or answer.kind == EMBEDDING or (len(names) == 1 and not answer.is_single):
        return ()
    indexes = match_outputs(names, answer, options)
    if not indexes and answer.kind == "values":
        raise unmatched_outputs_error(names, answer)
    return indexes


def reorder_targets(fitted_model: FittedModel, indexes: Sequence[int]) -> FittedModel:
    """Reorders a multi-target model's outputs. Raises BadInput if that is not supported."""
    if list(indexes) == sorted(indexes):
        return fitted_model
    if fitted_model.framework == "onnx":
        from tondo.training.package.onnx_models import with_classes

        model = with_classes(fitted_model.model, indexes, len(indexes))
    elif fitted_model.framework == "python":
        model = with_metadata(fitted_model.model, outputs=[str(index) for index in indexes])
    else:
        raise BadInput(
            f"the model's signature orders its targets differently from the family, and the "
            f"outputs of a {fitted_model.framework} model cannot be reordered",
            "Reorder the label's targets in model.py to match the signature.",
        )
    expected_scores = (
        None if fitted_model.expected is None else fitted_model.expected[:, list(indexes)]
    )
    return replace(fitted_model, model=model, expected=expected_scores)
