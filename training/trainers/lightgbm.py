"""Deterministic, resumable gradient boosting with LightGBM.

LightGBM cannot save its random state. With row or column sampling, training therefore runs in
blocks of ``report_every`` rounds, each starting from the previous block's serialized model. This
makes a resumed run identical to an uninterrupted one, but delays urgent checkpoints until the end
of the block.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from typing import Any

import lightgbm
import numpy as np
import orjson

from tondo.training.dataset import TrainingRows, read_parts
from tondo.training.definition.kinds import OUTPUT_KINDS
from tondo.training.definition.metrics import is_higher_better
from tondo.training.errors import TrainingError
from tondo.training.package.devices import CPU, GPU, training_refusal
from tondo.training.package.reasons import summarize_error
from tondo.training.trainers.loading import collect_rows, is_on_disk, read_tree_rows, sort_by_group
from tondo.training.trainers.port import FittedModel, TrainingJob
from tondo.training.trainers.resumable import (
    Checkpoint,
    LoadedRows,
    ResumableTrainer,
    UrgencyCheck,
    best_round,
    never_urgent,
    should_stop,
)
from tondo.training.trainers.validation import ValidationRows

_OBJECTIVES = {
    "probability": "binary",
    "classes": "multiclass",
    "value": "regression",
    "quantiles": "quantile",
    "ranking": "lambdarank",
}
"""The LightGBM objective for each output kind."""
_UNKNOWN_PARAMETER_PREFIX = "Unknown parameter: "
_NON_SAMPLING_PARAMETERS = frozenset(
    {
        *("objective", "learning_rate", "eta", "num_leaves", "max_depth", "max_bin"),
        *("min_data_in_leaf", "min_child_samples", "min_sum_hessian_in_leaf", "min_child_weight"),
        *("lambda_l1", "reg_alpha", "lambda_l2", "reg_lambda", "min_gain_to_split", "cat_smooth"),
        "device_type",
    }
)
"""Parameters that never cause random sampling. Any other parameter might."""
_DATA_DEPENDENT_PARAMETERS = frozenset(
    {
        *("objective", "monotone_constraints", "mc", "monotone_constraint"),
        *("feature_contri", "feature_contrib", "fc", "fp", "feature_penalty"),
        *("max_bin_by_feature", "interaction_constraints"),
    }
)
"""Parameters that depend on the real columns or labels, so a dry run cannot check them."""
_DEVICE_ALIASES = ("device_type", "device")
_GPU_DEVICES = (GPU, "gpu")
"""LightGBM's names for its CUDA and OpenCL implementations."""
_BOOSTING_ALIASES, _NON_RESUMABLE_BOOSTING = (
    ("boosting", "boosting_type", "boost"),
    ("dart", "rf", "random_forest"),
)


class LightGBMTrainer(ResumableTrainer):
    """Trains with LightGBM. Each worker trains on its shard and uses all validation rows.

    For on-disk data, only the bins are held in memory, about one byte per value.
    """

    def select_device(self, parameters: Mapping[str, Any]) -> str:
        names = (str(parameters[name]).lower() for name in _DEVICE_ALIASES if parameters.get(name))
        device = next(names, self.device)
        if device == self.device == CPU:
            return CPU
        if device == CPU:
            raise training_refusal("the parameters set device='cpu'", "Remove that parameter.")
        # LightGBM would only warn about this, and use the CPU.
        if device == GPU and (parameters.get("linear_tree") or parameters.get("linear_trees")):
            raise training_refusal("LightGBM has no linear trees for CUDA", "Remove linear_tree.")
        try:
            _train_one_round({"device_type": device})
        except lightgbm.basic.LightGBMError as error:
            raise training_refusal(
                f"LightGBM cannot use one: {summarize_error(error)}",
                "Install a CUDA build of LightGBM, or an OpenCL driver for device_type='gpu'.",
            ) from None
        return device

    def _with_device(self, job: TrainingJob) -> TrainingJob:
        if (device := self.select_device(job.parameters)) == CPU:
            return job
        others = {name: v for name, v in job.parameters.items() if name not in _DEVICE_ALIASES}
        return replace(job, parameters={**others, "device_type": device})

    def load_rows(self, job: TrainingJob, shard: int = 0, shards: int = 1) -> LoadedRows:
        job = self._with_device(job)
        parameters = _build_parameters(job, 0)
        train_rows = collect_rows(job, read_tree_rows(job, shard, shards))
        train_set = _build_dataset(job, sort_by_group(train_rows), parameters)
        rows = sort_by_group(collect_rows(job, read_parts(job.validate, 0, 1)))
        validation_set = _build_dataset(job, rows, parameters, train_set)
        labels = ValidationRows(job, rows)
        return LoadedRows(train_set, validation_set, is_on_disk(train_rows.matrix), labels)

    def train(
        self,
        rows: LoadedRows,
        job: TrainingJob,
        start: Checkpoint,
        save: Callable[[Checkpoint], None],
        is_urgent: UrgencyCheck = never_urgent,
    ) -> Checkpoint:
        job = self._with_device(job)
        checkpoint = Checkpoint() if _must_restart(job) else start
        with _translate_lightgbm_errors(job.name):
            while not should_stop(checkpoint, job):
                checkpoint = _train_block(
                    rows, job, _RoundCallback(job, checkpoint, save, is_urgent)
                )
        return checkpoint

    def finish(
        self, job: TrainingJob, last: Checkpoint, seconds: float, attempts: int = 1
    ) -> FittedModel:
        curve = last.curve[str(job.metric)]
        should_truncate = job.early_stopping and not _must_restart(job)
        best_index = best_round(curve, job.metric) if should_truncate else len(curve) - 1
        booster = lightgbm.Booster(model_str=last.model.decode())
        parent = _load_booster(job.start)
        rounds = (parent.current_iteration() if parent else 0) + best_index + 1
        return FittedModel(
            model=_strip_parameters(booster.model_to_string(num_iteration=rounds)),
            best_round=best_index,
            curve=last.curve,
            seconds=seconds,
            framework="lightgbm",
            framework_version=lightgbm.__version__,
            attempts=attempts,
        )


def _train_block(rows: LoadedRows, job: TrainingJob, callback: _RoundCallback) -> Checkpoint:
    """Trains one block of rounds and returns its checkpoint.

    Without sampling, the block covers all remaining rounds.
    """
    start = callback.last
    rounds_left, block_size = (
        job.rounds - start.rounds,
        job.report_every - start.rounds % job.report_every,
    )
    lightgbm.train(
        _build_parameters(job, start.rounds),
        rows.train,
        num_boost_round=min(rounds_left, block_size) if _uses_sampling(job) else rounds_left,
        valid_sets=[rows.validate],
        valid_names=["validate"],
        feval=_metric_function(job, rows),
        init_model=_load_booster(start.model or job.start),
        callbacks=[callback],
    )
    return callback.last


def _load_booster(model: bytes) -> lightgbm.Booster | None:
    return lightgbm.Booster(model_str=model.decode()) if model else None


class _RoundCallback:
    """A LightGBM callback that records metrics, saves checkpoints and stops training."""

    def __init__(
        self,
        job: TrainingJob,
        start: Checkpoint,
        save: Callable[[Checkpoint], None],
        is_urgent: UrgencyCheck,
    ) -> None:
        self.last = start
        self._job, self._save, self._is_urgent = job, save, is_urgent
        self._curve = list(start.curve.get(str(job.metric), ()))

    def __call__(self, state: lightgbm.callback.CallbackEnv) -> None:
        self._curve.append(state.evaluation_result_list[0][2])
        rounds, curve = len(self._curve), {str(self._job.metric): tuple(self._curve)}
        is_last = should_stop(Checkpoint(b"", rounds, curve), self._job)
        is_urgent = self._is_urgent(rounds) and not _uses_sampling(self._job)
        if is_last or rounds % self._job.report_every == 0 or is_urgent:
            model = state.model.model_to_string(num_iteration=-1)
            self.last = Checkpoint(model.encode(), rounds, curve)
            self._save(self.last)
        if is_last:
            raise lightgbm.callback.EarlyStopException(rounds - 1, state.evaluation_result_list)


def _uses_sampling(job: TrainingJob) -> bool:
    """Whether the job samples rows or columns, which requires training in blocks.

    Distributed runs never use blocks, because their workers can connect only once.
    """
    is_single_worker = "machines" not in job.parameters
    return (
        is_single_worker
        and not _must_restart(job)
        and not job.parameters.keys() <= _NON_SAMPLING_PARAMETERS
    )


def _must_restart(job: TrainingJob) -> bool:
    """Whether the boosting type (DART or random forest) cannot resume from a checkpoint."""
    return any(job.parameters.get(name) in _NON_RESUMABLE_BOOSTING for name in _BOOSTING_ALIASES)


def _strip_parameters(model: str) -> bytes:
    """Strips the training parameters, which inference does not need, from a model file."""
    trees, _, rest = model.partition("\nparameters:\n")
    return (trees + rest.partition("end of parameters\n")[2]).encode()


def _build_parameters(job: TrainingJob, first_round: int) -> dict[str, Any]:
    answer = job.answer
    if answer.kind == "quantiles" and not answer.is_single:
        raise TrainingError(
            f"{job.name}: LightGBM supports only one quantile, not {', '.join(answer.names)}",
            "Use framework='xgboost', or set one level, such as quantiles=(0.9,).",
        )
    if answer.kind not in _OBJECTIVES or (len(answer.names) > 1) != (answer.kind == "classes"):
        raise TrainingError(
            f"{job.name}: LightGBM does not support {answer.kind} with multiple outputs",
            "Use framework='xgboost', or train one model per output.",
        )
    base_parameters: dict[str, Any] = {
        "num_threads": job.threads,
        "seed": job.seed + first_round if _uses_sampling(job) else job.seed,
        "deterministic": True,
        "force_row_wise": True,  # otherwise a timing test would affect the result
        "metric": "None",
        "verbosity": 0,
    }
    if answer.kind == "classes":
        base_parameters["num_class"] = len(answer.names)
    if answer.kind == "quantiles":
        base_parameters["alpha"] = float(answer.names[0])
    overrides = dict(job.parameters)
    if (
        overrides.get("objective") == OUTPUT_KINDS[answer.kind].objective
    ):  # the default, by XGBoost's name
        del overrides["objective"]
    return {"objective": _OBJECTIVES[answer.kind], **overrides, **base_parameters}


def _build_dataset(
    job: TrainingJob, rows: TrainingRows, parameters: Mapping[str, Any], reference: Any = None
) -> lightgbm.Dataset:
    return lightgbm.Dataset(
        rows.matrix,
        label=rows.label,
        weight=rows.weight,
        group=None if rows.group is None else np.unique(rows.group, return_counts=True)[1],
        reference=reference,
        categorical_feature=[index for index, size in enumerate(job.categories) if size],
        params=dict(parameters),
        free_raw_data=not _uses_sampling(job),  # each block predicts the raw rows again
    )


def _metric_function(
    job: TrainingJob, rows: LoadedRows
) -> Callable[[Any, lightgbm.Dataset], tuple[str, float, bool]]:
    """Returns a LightGBM metric function that matches the evaluation step's metric."""
    labels, name, is_rising = rows.labels, str(job.metric), is_higher_better(job.metric)
    assert labels is not None
    return lambda scores, _: (name, labels.measure_round(job, scores), is_rising)


def try_parameters(text: str) -> bytes:
    """Validates JSON parameters by training one round. Raises TrainingError if invalid.

    Call it in a child process.
    """
    params = {
        name: value
        for name, value in orjson.loads(text).items()
        if name not in _DATA_DEPENDENT_PARAMETERS
        and not (name in _DEVICE_ALIASES and value in _GPU_DEVICES)  # only workers have a GPU
    }
    with _translate_lightgbm_errors():
        try:
            _train_one_round(params)
        except (TypeError, ValueError) as error:  # its Python code reads some parameters itself
            raise lightgbm.basic.LightGBMError(error) from None
    return b""


def _train_one_round(parameters: dict[str, Any]) -> None:
    matrix = np.arange(400.0).reshape(200, 2)
    rows = lightgbm.Dataset(matrix, label=np.arange(200) % 2, params=parameters)
    lightgbm.train({**parameters, "num_threads": 1, "verbosity": 0}, rows, 1)


@contextmanager
def _translate_lightgbm_errors(name: str = "") -> Iterator[None]:
    """Converts LightGBM errors and unknown-parameter warnings to TrainingError."""
    logger, prefix = _WarningCollector(), f"{name}: " if name else ""
    lightgbm.register_logger(logger)
    try:
        yield
    except lightgbm.basic.LightGBMError as error:
        message = f"{prefix}LightGBM failed: {summarize_error(error)}"
        raise TrainingError(message, "Check the model's parameters.") from None
    if logger.unknown:
        raise TrainingError(
            f"{prefix}LightGBM has no parameter {', '.join(logger.unknown)}", "Check the spelling."
        )


class _WarningCollector:
    """A logger that collects the names of unknown parameters.

    LightGBM logs its native warnings at the info level.
    """

    def __init__(self) -> None:
        self.unknown: dict[str, None] = {}

    def info(self, message: str) -> None:
        """Records the parameter name if the message is an unknown-parameter warning."""
        if _UNKNOWN_PARAMETER_PREFIX in message:
            self.unknown[message.partition(_UNKNOWN_PARAMETER_PREFIX)[2].strip()] = None

    warning = info
