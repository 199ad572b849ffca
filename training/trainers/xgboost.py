"""Deterministic, resumable gradient boosting with XGBoost.

XGBoost cannot save its random state, so training runs in blocks of ``report_every`` rounds. With
row or column sampling, each block starts from the previous block's serialized model. This makes a
resumed run identical to an uninterrupted one, but delays urgent checkpoints until the end of the
block.

Without sampling, one booster is reused across blocks, which avoids rescoring all rows for each
block. That saves 5.7 s of 15.6 s for 200,000 rows and 240 rounds in blocks of 20.
"""

from __future__ import annotations

import re
import time
import warnings
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import orjson
import xgboost

from tondo.features.errors import BadInput
from tondo.features.system.scratch_folder import scratch_folder
from tondo.features.values.naming import did_you_mean
from tondo.training.dataset import TrainingRows, read_parts
from tondo.training.errors import TrainingError
from tondo.training.package.devices import CPU, training_refusal
from tondo.training.progress import ProgressReporter
from tondo.training.trainers.loading import (
    collect_rows,
    is_on_disk,
    read_tree_rows,
    rows_per_chunk,
    sort_by_group,
)
from tondo.training.trainers.port import FittedModel, TrainingJob
from tondo.training.trainers.resumable import (
    Checkpoint,
    LoadedRows,
    ResumableTrainer,
    UrgencyCheck,
    best_round,
    never_urgent,
    progress_callback,
    read_checkpoint,
    should_stop,
    write_checkpoint,
)
from tondo.training.trainers.settings import parameters_at_round
from tondo.training.trainers.validation import ValidationRows

_METRIC_NAMES = {
    ("classes", "logloss"): "mlogloss",
    ("quantiles", "pinball"): "quantile",
}
"""XGBoost's metric names, where they depend on the output kind."""
_TONDO_METRIC_NAMES = {theirs: ours for (_, ours), theirs in _METRIC_NAMES.items()}
# With other values, these parameters draw random numbers or drop trees.
_NON_SAMPLING_VALUES = {
    "booster": "gbtree",
    "subsample": 1,
    "colsample_bytree": 1,
    "colsample_bylevel": 1,
    "colsample_bynode": 1,
    "num_parallel_tree": 1,
}
_TREE_METHOD = "hist"
_MAX_CACHED_BYTES = 64 * 1024 * 1024
"""The size limit for cached rows. Beyond it, training time dwarfs loading time."""
_SOURCE_LINE_PATTERN = re.compile(r"^\[[\d:]+\] \S+:\d+: ")
_UNUSED_WARNING_PATTERN = re.compile(r"Parameters: \{ (.*) \} are not used")
_CONSTRAINTS_PARAMETER = "monotone_constraints"
_ROUNDS_ALIASES = ("n_estimators", "num_boost_round", "num_round", "num_rounds", "iterations")
Curve = Mapping[str, tuple[float, ...]]


class LocalTrainer(ResumableTrainer):
    """Trains with XGBoost.

    Resumes from the checkpoint in the ``start`` folder and writes its last checkpoint to ``keep``.
    Small datasets are cached between jobs, because search trials usually share the same rows.
    """

    def __init__(
        self, start: Path | None = None, keep: Path | None = None, device: str = CPU
    ) -> None:
        super().__init__(device)
        self._start, self._keep = start, keep
        self._loaded: tuple[object, LoadedRows] | None = None

    def __reduce__(self) -> tuple[type[LocalTrainer], tuple[Path | None, Path | None, str]]:
        """Pickles the trainer without its cached rows."""
        return type(self), (self._start, self._keep, self.device)

    def select_device(self, parameters: Mapping[str, Any]) -> str:
        device = str(parameters.get("device") or self.device)
        if device == self.device == CPU:
            return CPU
        if device == CPU:
            raise training_refusal("the parameters set device='cpu'", "Remove that parameter.")
        if parameters.get("booster") == "gblinear":
            raise training_refusal("gblinear is trained only on the CPU", "Use booster='gbtree'.")
        if _effective_device(device) == CPU:
            raise training_refusal(
                "XGBoost cannot find one", "Check the driver, and that XGBoost is a CUDA build."
            )
        return device

    def _with_device(self, job: TrainingJob) -> TrainingJob:
        device = self.select_device(job.parameters)
        return (
            job if device == CPU else replace(job, parameters={**job.parameters, "device": device})
        )

    def _fit_global(self, job: TrainingJob, report: ProgressReporter) -> FittedModel:
        start_time = time.perf_counter()
        start = read_checkpoint(self._start) if self._start else Checkpoint()
        rows = self._load_cached_rows(job)
        checkpoint = self.train(rows, job, start, progress_callback(job, report))
        if self._keep:
            self._keep.mkdir(parents=True, exist_ok=True)
            write_checkpoint(self._keep, checkpoint)
        fitted_model = self.finish(job, checkpoint, time.perf_counter() - start_time)
        return replace(fitted_model, from_disk=rows.from_disk)

    def _load_cached_rows(self, job: TrainingJob) -> LoadedRows:
        bin_settings = [job.parameters.get(name) for name in ("tree_method", "max_bin", "device")]
        bin_settings.append(bool(job.start))
        files = [(path, path.stat()) for path in (job.train, job.validate)]
        file_stats = [(path, stat.st_mtime_ns, stat.st_size) for path, stat in files]
        cache_key = file_stats, job.threads, [*job.categories], bin_settings, _is_native(job)
        if self._loaded is not None and self._loaded[0] == cache_key:
            return self._loaded[1]
        self._loaded = None  # free the memory before loading new rows
        rows = self.load_rows(job)
        if sum(stat.st_size for _, stat in files) <= _MAX_CACHED_BYTES:
            self._loaded = cache_key, rows
        return rows

    def load_rows(self, job: TrainingJob, shard: int = 0, shards: int = 1) -> LoadedRows:
        job = self._with_device(job)
        with _translate_xgboost_errors(job):
            parts = read_tree_rows(job, shard, shards)
            train_rows = collect_rows(job, parts)
            train_matrix = _build_dmatrix(job, train_rows, is_training=True)
            # XGBoost combines its own metrics across workers. For others, each needs all rows.
            selection = (shard, shards) if _is_native(job) else (0, 1)
            rows = collect_rows(job, read_parts(job.validate, *selection))
            labels = None if _is_native(job) else ValidationRows(job, sort_by_group(rows))
            validation_matrix = _build_dmatrix(job, rows)
            return LoadedRows(
                train_matrix, validation_matrix, is_on_disk(train_rows.matrix), labels
            )

    def train(
        self,
        rows: LoadedRows,
        job: TrainingJob,
        start: Checkpoint,
        save: Callable[[Checkpoint], None],
        is_urgent: UrgencyCheck = never_urgent,
    ) -> Checkpoint:
        job, checkpoint, booster = self._with_device(job), start, None
        while not _is_finished(checkpoint, job):
            with _translate_xgboost_errors(job):
                if booster is None or _uses_sampling(job):
                    model = bytearray(checkpoint.model or job.start) or None
                    parameters = _build_parameters(job, checkpoint.rounds)
                    booster = xgboost.Booster(
                        parameters, [rows.train, rows.validate], model_file=model
                    )
                checkpoint = _train_block(booster, rows, job, checkpoint, is_urgent)
            save(checkpoint)
        return checkpoint

    def finish(
        self, job: TrainingJob, last: Checkpoint, seconds: float, attempts: int = 1
    ) -> FittedModel:
        if not last.model:
            raise TrainingError(
                f"{job.name} finished without producing a model", "See the run's log."
            )
        # With dropout, later rounds change the weights of earlier trees.
        has_dropout = any(float(job.parameters.get(name, 0)) for name in ("rate_drop", "one_drop"))
        should_truncate = job.early_stopping and not has_dropout
        best_index = (
            best_round(last.curve[str(job.metric)], job.metric)
            if should_truncate
            else last.rounds - 1
        )
        booster = xgboost.Booster(model_file=bytearray(last.model))
        parent_rounds = booster.num_boosted_rounds() - last.rounds
        model = bytes(booster[: parent_rounds + best_index + 1].save_raw("ubj"))
        return FittedModel(
            model,
            best_index,
            last.curve,
            seconds,
            "xgboost",
            xgboost.__version__,
            attempts=attempts,
        )


def _effective_device(device: str) -> str:
    """Returns the device that XGBoost would use. Without a GPU, it only warns and uses the CPU."""
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", UserWarning)
        try:
            return str(_full_config({"device": device})["learner"]["generic_param"]["device"])
        except xgboost.core.XGBoostError as error:
            problem = f"XGBoost cannot use {device!r}: {_error_summary(error)}"
            raise training_refusal(problem, "Check the device's name and driver.") from None


def _build_dmatrix(
    job: TrainingJob, rows: TrainingRows, is_training: bool = False
) -> xgboost.DMatrix:
    """Builds a DMatrix. Training rows are binned to save memory.

    Only the default tree method supports binning and gives the same model with external memory,
    which is used for on-disk rows. A parent's trees split between other bins, so they need the
    exact values.
    """
    rows, options = sort_by_group(rows), dict[str, Any](nthread=job.threads)
    uses_hist = job.parameters.get("tree_method", _TREE_METHOD) == _TREE_METHOD
    is_binned = is_training and uses_hist and not job.start
    if any(job.categories):
        options["enable_categorical"] = True
    if is_binned and "max_bin" in job.parameters:
        options["max_bin"] = job.parameters["max_bin"]
    # XGBoost cannot train on a GPU with external memory that was filled from NumPy arrays.
    if is_on_disk(rows.matrix) and uses_hist and job.parameters.get("device", CPU) == CPU:
        matrix_class = xgboost.ExtMemQuantileDMatrix if is_binned else xgboost.DMatrix
        return matrix_class(_ChunkIterator(job, rows), **options)
    matrix_class = xgboost.QuantileDMatrix if is_binned else xgboost.DMatrix
    return matrix_class(**_dmatrix_arguments(job, rows), **options)


def _dmatrix_arguments(job: TrainingJob, rows: TrainingRows) -> dict[str, Any]:
    types = ["c" if size else "q" for size in job.categories] if any(job.categories) else None
    return {
        "data": rows.matrix,
        "label": rows.label,
        "weight": rows.weight,
        "feature_types": types,
        **({} if rows.group is None else {"qid": rows.group}),
    }


class _ChunkIterator(xgboost.DataIter):  # type: ignore[misc]
    """Feeds on-disk rows to XGBoost in chunks, without splitting ranking groups."""

    def __init__(self, job: TrainingJob, rows: TrainingRows) -> None:
        super().__init__(cache_prefix=str(scratch_folder() / "rows"))
        self._job, self._rows, self._start = job, rows, 0

    def next(self, input_data: Callable[..., None]) -> bool:
        """Passes the next chunk to XGBoost. Returns False if none is left."""
        start, end = self._start, self._start + rows_per_chunk(self._rows.matrix)
        label, group = self._rows.label, self._rows.group
        if start >= len(label):
            return False
        if group is not None and end < len(label):
            end = int(np.searchsorted(group, group[end - 1], side="right"))
        input_data(**_dmatrix_arguments(self._job, self._rows.take(slice(start, end))))
        self._start = end
        return True

    def reset(self) -> None:
        """Rewinds to the first chunk."""
        self._start = 0


@contextmanager
def _translate_xgboost_errors(job: TrainingJob) -> Iterator[None]:
    """Converts XGBoost errors and unused-parameter warnings to TrainingError."""
    with warnings.catch_warnings(record=True) as caught_warnings:
        warnings.simplefilter("always", UserWarning)  # leave other warning categories alone
        try:
            yield
        except xgboost.core.XGBoostError as error:
            raise TrainingError(
                f"{job.name}: XGBoost failed: {_error_summary(error)}",
                "Check the model's parameters.",
            ) from error
    for warning in caught_warnings:
        match = _UNUSED_WARNING_PATTERN.search(str(warning.message))
        if match:
            raise TrainingError(
                f"{job.name}: XGBoost does not use parameter {match.group(1)}",
                "Check the spelling, and whether the tree method supports it.",
            )
        warnings.warn_explicit(warning.message, warning.category, warning.filename, warning.lineno)


def _is_finished(checkpoint: Checkpoint, job: TrainingJob) -> bool:
    """Whether training is done. Early stopping applies only at the end of a full block."""
    is_mid_block = checkpoint.rounds % job.report_every and checkpoint.rounds < job.rounds
    return (job.stops_at_once or not is_mid_block) and should_stop(checkpoint, job)


def _train_block(
    booster: xgboost.Booster,
    rows: LoadedRows,
    job: TrainingJob,
    start: Checkpoint,
    is_urgent: UrgencyCheck,
) -> Checkpoint:
    metrics: list[dict[str, float]] = []
    end = min(start.rounds - start.rounds % job.report_every + job.report_every, job.rounds)
    for round_index in range(start.rounds, end):
        metrics.append(_train_round(booster, rows, job, round_index))
        if is_urgent(round_index + 1) and not _uses_sampling(job):
            break
        if job.stops_at_once:
            curve = _extend_curve(start.curve, metrics, job)
            if should_stop(Checkpoint(b"", round_index + 1, curve), job):
                break
    curve = _extend_curve(start.curve, metrics, job)
    return Checkpoint(bytes(booster.save_raw("ubj")), start.rounds + len(metrics), curve)


def _uses_sampling(job: TrainingJob) -> bool:
    if "schedule" in job.parameters:  # parameters can change between blocks
        return True
    return any(
        job.parameters.get(name, value) != value for name, value in _NON_SAMPLING_VALUES.items()
    )


def _train_round(
    booster: xgboost.Booster, rows: LoadedRows, job: TrainingJob, round_index: int
) -> dict[str, float]:
    booster.update(rows.train, round_index)
    line = booster.eval_set([(rows.validate, "v")], round_index)
    pairs = (part.rsplit(":", 1) for part in line.split("\t")[1:])
    values = {_TONDO_METRIC_NAMES.get(name[2:], name[2:]): float(value) for name, value in pairs}
    if rows.labels is not None:
        values[str(job.metric)] = rows.labels.measure_round(job, booster.predict(rows.validate))
    return values


def _is_native(job: TrainingJob) -> bool:
    """Whether XGBoost computes the job's metric. Its MAPE divides by labels of 0."""
    return isinstance(job.metric, str) and job.metric != "mape"


def _extend_curve(curve: Curve, metrics: Sequence[Mapping[str, float]], job: TrainingJob) -> Curve:
    if str(job.metric) not in metrics[0]:
        raise TrainingError(
            f"{job.name}: XGBoost did not report metric {str(job.metric)!r}",
            f"Add the metric to eval_metric, which currently lists {', '.join(metrics[0])}.",
        )
    return {name: (*curve.get(name, ()), *(m[name] for m in metrics)) for name in metrics[0]}


def _build_parameters(job: TrainingJob, first_round: int) -> dict[str, Any]:
    defaults = {"objective": "binary:logistic", "tree_method": _TREE_METHOD, "verbosity": 1}
    fixed_parameters: dict[str, Any] = {
        "nthread": job.threads,
        "seed": job.seed + first_round,
        "seed_per_iteration": True,
        "eval_metric": _eval_metrics(job),
    }
    if job.answer.kind == "classes":
        fixed_parameters |= {"objective": "multi:softprob", "num_class": len(job.answer.names)}
    if job.answer.kind == "quantiles":
        fixed_parameters["quantile_alpha"] = sorted(map(float, job.answer.names))
    return {
        **defaults,
        **_coerce_parameters(parameters_at_round(job.parameters, first_round)),
        **fixed_parameters,
    }


def _eval_metrics(job: TrainingJob) -> list[str]:
    extra_metrics = job.parameters.get("eval_metric", ("logloss",) if job.metric == "auc" else ())
    metrics = [extra_metrics] if isinstance(extra_metrics, str) else list(extra_metrics)
    name = str(job.metric)
    metrics += [_METRIC_NAMES.get((job.answer.kind, name), name)] if _is_native(job) else []
    return list(dict.fromkeys(metrics))


def _coerce_parameters(parameters: Mapping[str, Any]) -> dict[str, Any]:
    """Converts monotone constraints from a JSON list to the tuple that XGBoost expects."""
    if isinstance(parameters.get(_CONSTRAINTS_PARAMETER), list):
        return {**parameters, _CONSTRAINTS_PARAMETER: tuple(parameters[_CONSTRAINTS_PARAMETER])}
    return dict(parameters)


def try_parameters(text: str) -> bytes:
    """Validates JSON parameters with XGBoost. Raises BadInput for the first invalid one.

    Call it in a child process.
    """
    parameters = _coerce_parameters(orjson.loads(text))
    problem = _parameter_error(parameters)
    for name, value in parameters.items() if problem else ():
        if _parameter_error({name: value}) == problem:
            raise BadInput(f"XGBoost rejects {name}={value!r}: {problem}", "Choose another value.")
    if problem:
        raise BadInput(
            f"XGBoost rejects the parameters: {problem}", "Check the model's parameters."
        )
    return b""


def _parameter_error(parameters: Mapping[str, Any]) -> str:
    """Returns the first line of XGBoost's error for these parameters, or "" if they are valid.

    Raises BadInput for unused parameters.
    """
    with warnings.catch_warnings(record=True) as caught_warnings:
        warnings.simplefilter("always", UserWarning)
        try:
            _full_config(parameters)
        except ValueError as error:  # includes XGBoostError
            return _error_summary(error)
    for warning in caught_warnings:
        if match := _UNUSED_WARNING_PATTERN.search(str(warning.message)):
            names = match.group(1).replace('"', "")
            raise BadInput(
                f"XGBoost does not use the parameter {names}", _unused_parameter_hint(names)
            )
    return ""


def _error_summary(error: Exception) -> str:
    return _SOURCE_LINE_PATTERN.sub("", str(error).strip().partition("\n")[0])


def _full_config(parameters: Mapping[str, Any]) -> Any:
    """Returns XGBoost's full configuration for these parameters, using dummy data."""
    objective = str(parameters.get("objective", ""))
    classes = {"num_class": 2} if objective.startswith("multi:") else {}
    levels = {"quantile_alpha": [0.5]} if objective == "reg:quantileerror" else {}
    rows = xgboost.DMatrix(np.arange(4.0).reshape(4, 1), label=np.array([0, 1, 0, 1]), nthread=1)
    all_parameters = {"nthread": 1, **classes, **levels, **parameters, "verbosity": 1}
    return orjson.loads(xgboost.Booster(all_parameters, [rows]).save_config())


def _unused_parameter_hint(unused_names: str) -> str:
    name, valid_names = unused_names.partition(",")[0], set(_parameter_names(_full_config({})))
    if name in _ROUNDS_ALIASES:
        return "Set the number of rounds with the model's rounds argument."
    if name in valid_names:
        return "Remove the parameter: it is incompatible with the booster or the tree method."
    return did_you_mean(name, valid_names, "parameters")


def _parameter_names(config: Any) -> Iterator[str]:
    """Yields all parameter names in a nested XGBoost configuration."""
    for name, value in config.items() if isinstance(config, dict) else ():
        if name.endswith("_param"):
            yield from value
        else:
            yield from _parameter_names(value)
