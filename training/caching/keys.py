"""Cache keys for steps: digests of everything that a step's output depends on."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Collection, Sequence
from dataclasses import MISSING, dataclass, fields, replace
from pathlib import Path
from typing import Any

from tondo.features.definitions.serial import to_canonical_json, to_data
from tondo.features.system.installed_code import environment_fingerprint, source_digest
from tondo.training.caching.code import TracedCode, trace_code
from tondo.training.caching.values import ValueWriter
from tondo.training.canvas import CODE_FIELDS, CanvasModel
from tondo.training.dataset import TrainingFrame
from tondo.training.definition.metrics import Metric
from tondo.training.package.digest import file_digest, tree_digest
from tondo.training.spine_definition import TIMING_OPTIONS

_METADATA_FIELDS = (
    "owner",
    "description",
    "gates",
    "expires_after",
    "baselines",
    "search",
    "step_resources",
)
_TRAINING_FIELDS = (
    "rounds",
    "early_stopping",
    "report_every",
    "seed",
    "resources",
    "half_life",
    "refit",
    "offset",
    "top_k",
)
_OMITTED_IF_UNSET = (
    *("map_keys", "top_k", "item", "offset", "candidates", "metrics"),
    *("encodings", "start_from", "requirements", "partition_by", "min_rows"),
)
_BEFORE_EVALUATION = ("prepare", "train", "assemble", "validate")
_PREPARE_PARAMETERS = ("objective", "pretrained", "max_tokens", "items")
"""Parameters that affect how a model's labels or columns are built, or that it requires."""
_FULL_ACCESS_NAMES = frozenset(
    {"__dict__", "asdict", "fields", "getattr", "settings", "train", "vars"}
)
"""Names that let a step read any field of the model."""


@dataclass(frozen=True, slots=True)
class Project:
    """A model's file and its import roots."""

    file: Path
    folders: tuple[Path, ...]

    def code(self, model: CanvasModel, step: str) -> TracedCode:
        """Traces the code of a custom step, and of the metrics that the step computes.

        The result is empty for a default step that runs none of the project's code.
        """
        function = getattr(model, step, None)
        code = TracedCode() if function is None else trace_code(function, self.file, self.folders)
        if model.module is not None and step not in ("prepare", "assemble", "evaluate", "validate"):
            code = self._with_network(code, model)
        metrics = model.custom_metrics
        if step in _BEFORE_EVALUATION and not _reads_metrics(code.names):
            metrics = tuple(each for each in metrics if each is model.metric and step == "train")
        return replace(code, digest=code.digest + self.metric_code(metrics))

    def _with_network(self, code: TracedCode, model: CanvasModel) -> TracedCode:
        parts = [
            (_function_name(each), trace_code(each, self.file, self.folders))
            for each in filter(None, (model.module, model.loss))
        ]
        digests = [code.digest, *(name + part.digest for name, part in parts)]
        return replace(
            code,
            digest=hashlib.sha256(to_canonical_json(digests)).hexdigest(),
            reads_outside=code.reads_outside or any(part.reads_outside for _, part in parts),
        )

    def metric_code(self, metrics: Sequence[Metric]) -> str:
        """Returns a digest of the code that the metrics' functions reach, or "" without any."""
        if not metrics:
            return ""
        parts = [
            # The traced code does not show which of its functions, or of a library's, is meant.
            [
                _function_name(each.function),
                trace_code(each.function, self.file, self.folders).digest,
            ]
            for each in metrics
        ]
        return hashlib.sha256(to_canonical_json(parts)).hexdigest()


def _function_name(function: Callable[..., Any]) -> str:
    return str(getattr(function, "__qualname__", ""))


def _reads_metrics(names: Collection[str]) -> bool:
    return not {*_FULL_ACCESS_NAMES, "metric", "metrics", "gates"}.isdisjoint(names)


def model_for_step(step: str, model: CanvasModel, names: Collection[str]) -> CanvasModel:
    """Returns a copy of the model with fields irrelevant to ``step`` reset to their defaults.

    ``names`` are the names used in the step's custom code. ``prepare`` sees training parameters
    only if it refers to them, so changing a hyperparameter does not rerun it.
    """
    if _FULL_ACCESS_NAMES.intersection(names):
        return model
    ignored_fields = [*_METADATA_FIELDS, *(_TRAINING_FIELDS if step == "prepare" else ())]
    if step in _BEFORE_EVALUATION and not _reads_metrics(names):
        ignored_fields.append("metrics")
    changes = {
        field.name: _field_default(field) for field in fields(model) if field.name in ignored_fields
    }
    if step == "prepare" and "parameters" not in names:
        parameters = model.parameters
        changes["parameters"] = {
            name: parameters[name] for name in _PREPARE_PARAMETERS if name in parameters
        }
    return replace(model, **{k: v for k, v in changes.items() if k not in names})


def step_cache_key(
    step: str, code: TracedCode, model: CanvasModel, input_digests: Sequence[str]
) -> str:
    """Returns a step's cache key, given the digests of its ``input_digests``.

    Raises BadInput if the model cannot be serialized.
    """
    return digest_with_environment(
        step, code.digest, serialize_definition(model), list(input_digests)
    )


def serialize_definition(model: CanvasModel) -> dict[str, Any]:
    """Serializes a model without its functions. Raises BadInput for an unsupported value."""
    writer, names = ValueWriter(None), [f.name for f in fields(model) if f.name not in CODE_FIELDS]
    names.remove("services")  # the digest of the joined rows covers the features
    metrics = model.map_metrics(lambda each: (each.name, each.better, each.form))
    data = {name: writer.data(metrics.get(name, getattr(model, name))) for name in names}
    # Omitting unset fields keeps the digests that earlier releases recorded.
    for name in ("weight", "horizon"):
        if getattr(model.spine, name) is None:
            del data["spine"]["fields"][name]
    for name in ("significance", "naive", "each_segment", "each_output", "limits"):
        if getattr(model.gates, name) is None:
            del data["gates"]["fields"][name]
    if not model.spine.has_delay:  # likewise
        spine = {k: v for k, v in data["spine"]["fields"].items() if k not in TIMING_OPTIONS}
        data["spine"] = {"is": "tondo.training.canvas:Spine", "fields": spine}
    for name in _OMITTED_IF_UNSET:  # likewise
        if not getattr(model, name):
            del data[name]
    if model.module is not None:  # it reads other columns than a built-in network
        data["module"] = True
    pretrained_model = str(model.parameters.get("pretrained", ""))
    if pretrained_model and (folder := Path(pretrained_model).expanduser()).is_dir():
        data["pretrained"] = tree_digest(folder)
    return data


def digest_with_environment(*parts: Any) -> str:
    """Hashes ``parts`` together with the Python environment and Tondo's source code."""
    code = environment_fingerprint(), source_digest("features"), source_digest("training")
    return hashlib.sha256(to_canonical_json([*parts, *code])).hexdigest()


def frame_digest(frame: TrainingFrame) -> str:
    """Returns a digest of a training frame's rows and plan."""
    digest = frame.record.get("digest")
    files: list[Any] = [digest] if digest else [file_digest(path) for path in frame.paths]
    files += ["refit"] if frame.is_refit else []
    files += frame.inherited
    files += [] if frame.partition_rounds is None else [dict(frame.partition_rounds)]
    return hashlib.sha256(to_canonical_json([files, to_data(frame.plan)])).hexdigest()


def _field_default(field: Any) -> Any:
    return field.default_factory() if field.default is MISSING else field.default
