"""Runs a model's steps in order, reusing cached outputs where possible."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Any

from tondo.features.errors import BadInput, DamagedData
from tondo.features.findings import Finding
from tondo.features.system.project_folders import find_import_roots
from tondo.training import steps
from tondo.training.caching.cache import StepCache, StepOutput
from tondo.training.caching.code import TracedCode
from tondo.training.caching.keys import Project, frame_digest, model_for_step, step_cache_key
from tondo.training.canvas import STEPS, Resources
from tondo.training.curves import CurveLog, write_curves
from tondo.training.definition.gpus import call_step
from tondo.training.errors import TrainingError
from tondo.training.progress import Progress
from tondo.training.rows.spilling import release_freed_memory
from tondo.training.steps import RunContext
from tondo.training.trainers.port import FittedModel

_STEP_INPUTS: dict[str, tuple[str, ...]] = {
    "prepare": (),
    "train": ("prepare",),
    "assemble": ("prepare", "train"),
    "evaluate": ("prepare", "assemble"),
}
"""Maps each step to the earlier steps whose outputs it takes as arguments."""
_OUTPUT_TYPES = {
    "prepare": "a Dataset",
    "train": "a FittedModel",
    "assemble": "a Package",
    "evaluate": "an Evaluation",
}


@dataclass(frozen=True, slots=True)
class CacheContext:
    """The step cache, and the project whose code determines whether its entries are valid.

    If ``first`` is set, that step and all later steps run again; earlier steps must be cached.
    """

    cache: StepCache
    project: Project
    first: str = ""


RemoteStepRunner = Callable[[str, Resources, RunContext, Sequence[Any]], Any]
"""A function that runs a step remotely with the given resources, and returns its output.

What the step logs goes into the context. Raises TrainingError if it fails or exceeds a limit.
"""


@dataclass(frozen=True, slots=True)
class CompletedStep:
    """A completed step, with its duration in seconds and whether it was a cache hit."""

    name: str
    cached: bool
    seconds: float


@dataclass(frozen=True, slots=True, eq=False)
class Stepper:
    """Runs the steps of one training run, collecting their outputs, timings and warnings."""

    context: RunContext
    caching: CacheContext | None = None
    elsewhere: RemoteStepRunner | None = None
    outputs: dict[str, StepOutput] = field(default_factory=dict)
    done: list[CompletedStep] = field(default_factory=list)
    remarks: list[Finding] = field(default_factory=list)
    curves: CurveLog = field(default_factory=CurveLog)

    def run(self, name: str) -> StepOutput:
        """Runs a step on the outputs of earlier steps, or returns its cached output.

        Its curves are added to the file in the run's folder, even if it fails.
        """
        function = getattr(self.context.model, name) or getattr(steps, name)
        code, context, digests = self._dependencies(name)
        resources = self.context.model.step_resources.get(name)

        def run_step() -> Any:
            values = [self.outputs[upstream].value for upstream in _STEP_INPUTS[name]]
            if resources is None or self.elsewhere is None:
                return _require_output(name, function, call_step(name, function, context, values))
            return _require_output(name, function, self.elsewhere(name, resources, context, values))

        curves = None
        try:
            output = self._load_or_compute(name, code, context, digests, run_step)
            curves = output.curves
            if isinstance(fitted := output.value, FittedModel):
                self.curves.add_rounds(fitted.curve)
                if not fitted.seconds:  # no trainer has measured it
                    output = replace(output, value=replace(fitted, seconds=output.seconds))
        finally:
            self.curves.extend(context.logged.data() if curves is None else curves)
            write_curves(context.folder, self.curves)
        if name == "prepare":
            steps.check_test_rows(context, output.value)
        return output

    def run_until(self, last_step: str) -> None:
        """Runs all steps up to and including ``last_step``, storing the results in ``outputs``."""
        for name in STEPS[: STEPS.index(last_step) + 1]:
            if name not in self.outputs:
                self.outputs[name] = self.run(name)

    def run_cached(self, name: str, inputs: Sequence[str], compute: Callable[[], Any]) -> Any:
        """Runs ``compute``, caching its result by name, model and input digests."""
        model = model_for_step(name, self.context.model, ())
        context = replace(self.context, model=model, logged=CurveLog())
        code = self.caching.project.code(model, name) if self.caching else TracedCode()
        return self._load_or_compute(name, code, context, inputs, compute).value

    def is_cached(self, name: str) -> bool:
        """Whether the cache has an entry for a step whose inputs are ready."""
        code, context, digests = self._dependencies(name)
        with suppress(BadInput):
            if self.caching is not None and all(digests) and not code.reads_outside:
                return step_cache_key(name, code, context.model, digests) in self.caching.cache
        return False

    def _dependencies(self, name: str) -> tuple[TracedCode, RunContext, list[str]]:
        model, code = self.context.model, TracedCode()
        if self.caching is not None:
            code = self.caching.project.code(model, name)
            model = model_for_step(name, model, code.names)
        context = replace(self.context, model=model, logged=CurveLog())
        digests = [self.outputs[upstream].digest for upstream in _STEP_INPUTS[name]]
        if not digests and self.caching is not None:
            digests = [frame_digest(context.frame)]
        if parent := context.frame.parent_of(model):
            digests.append(parent.digest)
        return code, context, digests

    def _load_or_compute(
        self,
        name: str,
        code: TracedCode,
        context: RunContext,
        digests: Sequence[str],
        compute: Callable[[], Any],
    ) -> StepOutput:
        start_time = time.perf_counter()
        release_freed_memory()
        key = self._cache_key(name, code, context, digests)
        output = cached_output = self._load_cached(name, key, code)
        self.context.report(Progress(f"{name} from the cache" if cached_output else name))
        if output is None:
            value = compute()
            output = StepOutput(value, "", context.logged.data(), time.perf_counter() - start_time)
            output = replace(output, digest=self._cache_output(name, key, output))
        self.done.append(
            CompletedStep(name, cached_output is not None, time.perf_counter() - start_time)
        )
        return output

    def _cache_key(
        self, name: str, code: TracedCode, context: RunContext, digests: Sequence[str]
    ) -> str:
        """Returns the output's cache key, or "" if it cannot be cached."""
        if self.caching is None or not all(digests):
            return ""
        try:
            return step_cache_key(name, code, context.model, digests)
        except BadInput as error:
            self.remarks.append(
                Finding("not-cached", f"{name} is not cached: {error.what}", subject=name)
            )
            return ""

    def _load_cached(self, name: str, key: str, code: TracedCode) -> StepOutput | None:
        if self.caching is None:
            return None
        rerun_from = self.caching.first
        must_be_cached = bool(rerun_from) and name in STEPS[: STEPS.index(rerun_from)]
        # The new output is still stored, and if it is the same, later steps come from the cache.
        if (rerun_from or code.reads_outside) and not must_be_cached:
            return None
        output = None
        try:
            output = self.caching.cache.get(key, self.context.folder / "package") if key else None
        except DamagedData as error:
            self.remarks.append(
                Finding("not-cached", f"{name} runs again: {error.what}", subject=name)
            )
        if output is not None and _has_changed_files(output.value, self.caching.project):
            output = None
        if output is None and must_be_cached:
            raise BadInput(
                f"{name} is not in the cache for this code, data, parameters and environment",
                "Run the command again without --from.",
            )
        return output

    def _cache_output(self, name: str, key: str, output: StepOutput) -> str:
        """Caches an output and returns its digest, or "" if it cannot be cached."""
        if self.caching is None or not key:
            return ""
        try:
            return self.caching.cache.put(
                key,
                output.value,
                self.context.model.family,
                curves=output.curves,
                seconds=output.seconds,
            )
        except (BadInput, OSError) as error:
            reason = error.what if isinstance(error, BadInput) else str(error)
            self.remarks.append(
                Finding("not-cached", f"{name} is not cached: {reason}", subject=name)
            )
            return ""


def _has_changed_files(output: Any, project: Project) -> bool:
    """Returns whether a cached model's files have changed on disk.

    The cache key cannot cover these files, because they are only known after the step has run.
    """
    files = output.files if isinstance(output, FittedModel) else None
    return files is not None and files.have_changed(find_import_roots(project.file)[1])


def _require_output(name: str, function: Callable[..., Any], output: Any) -> Any:
    """Returns a step's output. Raises TrainingError with the step's location if it is None."""
    if output is not None:
        return output
    code = getattr(function, "__code__", None)
    location = f"{code.co_filename}:{code.co_firstlineno}: " if code else ""
    raise TrainingError(
        f"{location}the {name} step returned None instead of {_OUTPUT_TYPES[name]}",
        f"Return {_OUTPUT_TYPES[name]}, as tondo.training.steps.{name} does.",
    )
