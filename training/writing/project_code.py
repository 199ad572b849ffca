"""Writes ``definitions.py`` and the model files."""

from __future__ import annotations

import ast
from collections.abc import Collection
from pathlib import Path
from typing import Any, NamedTuple

from tondo.features.definitions.derivations import RayData
from tondo.features.definitions.views import Definition
from tondo.features.errors import DefinitionError
from tondo.features.language.derivation import error_context
from tondo.features.language.expressions import Call
from tondo.features.system.project_folders import DEFINITIONS_FILE, MODEL_FILE
from tondo.features.user_code.specs import PYTHON_OP
from tondo.features.values.naming import short_name
from tondo.training.canvas import STEPS, CanvasModel
from tondo.training.definition.metrics import Metric
from tondo.training.writing.comparison import changed_field, describe, is_equal, kind_name
from tondo.training.writing.functions import FunctionWriter
from tondo.training.writing.modules import Module, unique_name
from tondo.training.writing.steps import STEPS_MODULE, write_steps
from tondo.training.writing.values import SyntaxWriter


class _Variable(NamedTuple):
    name: str
    definition: Definition
    user: str


class ProjectCode:
    """The Python files of a project. ``verbatim`` has the digests to write as bundles.

    Attributes:
        models: The models by the name of their folder.
    """

    def __init__(
        self, objects: Collection[Definition | CanvasModel], verbatim: Collection[str]
    ) -> None:
        self.files: dict[str, bytes | Path] = {}
        self.models: dict[str, CanvasModel] = {}
        self._writer = SyntaxWriter(Module("The project's sources and features."), self._refer)
        self.functions = FunctionWriter(self._writer, self.files, verbatim)
        self._variables: dict[tuple[type, str], _Variable] = {}
        self._users = ["the call"]
        for each in objects:
            if isinstance(each, CanvasModel):
                self._add_model(each)
            else:
                self._define(each)
        self.files[DEFINITIONS_FILE] = self._writer.module.content()

    def _refer(self, value: Any) -> ast.expr | None:
        if isinstance(value, Definition):
            return ast.Name(self._define(value))
        if isinstance(value, Call) and value.op == PYTHON_OP:
            return self.functions.write_call(value)
        return self.functions.write_derivation(value) if isinstance(value, RayData) else None

    def _define(self, definition: Definition) -> str:
        """Returns a definition's variable, after writing it and its dependencies."""
        key, user = (type(definition), definition.name), self._users[-1]
        if key not in self._variables:
            self._users.append(describe(definition))
            call = self._writer.construct(definition)
            self._users.pop()
            name = short_name(definition.name).lower()
            name = self._writer.module.assign(name, call, kind_name(definition))
            self._variables.setdefault(key, _Variable(name, definition, user))
        variable = self._variables[key]
        if not is_equal(variable.definition, definition):
            users = " and ".join(dict.fromkeys([variable.user, user]))
            raise DefinitionError(
                f"{describe(definition)} has two definitions with different "
                f"{changed_field(variable.definition, definition)}=, in {users}",
                "If you changed its cell, objects that were created earlier still hold the old "
                "one: run their cells again, in order. To keep both, rename one.",
            )
        return variable.name

    def _add_model(self, model: CanvasModel) -> None:
        if any(each is model for each in self.models.values()):
            return
        if any(each.family == model.family for each in self.models.values()):
            raise DefinitionError(
                f"{describe(model)} is passed twice, but a project has one model per family",
                "Pass the one that you want to keep, or give the other a family of its own.",
            )
        self._users.append(describe(model))
        dependencies: list[Definition] = [*model.services, *model.spine.sources()]
        for each in dependencies:
            self._define(each)
        self._users.pop()
        problem = model.family.rpartition(".")[2]
        folder = unique_name(model.family, self.models) if problem in self.models else problem
        self.models[folder] = model
        with error_context(describe(model)):
            files = self._model_files(model)
        self.files.update({f"models/{folder}/{name}": text for name, text in files.items()})

    def _model_files(self, model: CanvasModel) -> dict[str, bytes]:
        module, files = Module(f"The model {model.family}."), dict[str, bytes]()

        def refer(value: Any) -> ast.expr | None:
            is_definition = isinstance(value, Definition)
            return module.imported("definitions", self._define(value)) if is_definition else None

        changes: dict[str, Any] = {"services": ()}
        if model.metric == model.default_metric:
            changes["metric"] = ""
        steps = {step: function for step in STEPS if (function := getattr(model, step))}
        metrics = {f"{metric}_metric": metric.function for metric in model.custom_metrics}
        writer = SyntaxWriter(module, refer)
        if steps or metrics:
            files, names = write_steps(steps | metrics)
            functions = {key: module.imported(STEPS_MODULE, name) for key, name in names.items()}

            def write_metric(metric: Metric) -> ast.expr:
                return writer.construct(metric, **{metric.form: functions[f"{metric}_metric"]})

            changes = model.map_metrics(write_metric) | changes | {s: functions[s] for s in steps}
        module.assign("MODEL", writer.construct(model, **changes))
        return files | {MODEL_FILE: module.content()}

    @property
    def definitions(self) -> dict[str, Definition]:
        """The definitions by their variable in ``definitions.py``."""
        return {each.name: each.definition for each in self._variables.values()}
