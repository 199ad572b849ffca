"""Writes ``definitions.py`` and the model files."""

from __future__ import annotations

import ast
from collections.abc import Collection, Hashable, Iterable, Mapping
from dataclasses import KW_ONLY, dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

from tondo.features.definitions.derivations import RayData
from tondo.features.definitions.views import Definition, kind_of
from tondo.features.errors import DefinitionError
from tondo.features.language.derivation import error_context
from tondo.features.language.expressions import Call
from tondo.features.system.project_folders import DEFINITIONS_FILE, MODEL_FILE
from tondo.features.user_code.specs import PYTHON_OP
from tondo.features.values.frozen import structural_key
from tondo.features.values.naming import short_name
from tondo.training.canvas import CODE_FIELDS, CanvasModel
from tondo.training.definition.metrics import Metric
from tondo.training.writing.comparison import changed_field, describe, is_equal, kind_name
from tondo.training.writing.functions import FunctionWriter
from tondo.training.writing.modules import Module, unique_name
from tondo.training.writing.spellings import Spelling
from tondo.training.writing.steps import STEPS_MODULE, write_steps
from tondo.training.writing.values import Line, SyntaxWriter


@dataclass(frozen=True, slots=True)
class Statement:
    """An object, with what makes its code easier to read.

    Attributes:
        value: A definition or a model, or a value that later objects share, such as an expression.
            It may be given as the ``Spelling`` that builds it.
        name: Its variable in ``definitions.py``. A definition has a default.
        arguments: Its constructor's arguments as they were passed, possibly as ``Line``.
        comment: The lines of the comment above it.
        remark: The comment at the end of a shared value's line.
        docstring: The docstring of a model's file, which then imports names such as ``days``.
    """

    value: Any
    name: str = ""
    _: KW_ONLY
    arguments: Mapping[str, Any] = field(default_factory=dict)
    comment: str = ""
    remark: str = ""
    docstring: str = ""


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
        self,
        objects: Iterable[Definition | CanvasModel | Statement],
        verbatim: Collection[str] = (),
        docstring: str = "The project's sources and features.",
    ) -> None:
        self.files: dict[str, bytes | Path] = {}
        self.models: dict[str, CanvasModel] = {}
        self._writer = SyntaxWriter(Module(docstring), self._refer)
        self.functions = FunctionWriter(self._writer, self.files, verbatim)
        self._variables: dict[tuple[type, str], _Variable] = {}
        self._users = ["the call"]
        self._shared: dict[Hashable, tuple[str, Any]] = {}
        for each in objects:
            statement = each if isinstance(each, Statement) else Statement(each)
            if isinstance(statement.value, CanvasModel):
                self._add_model(statement)
            elif isinstance(statement.value, Definition):
                self._define(statement)
            else:
                self._share(statement)
        self.files[DEFINITIONS_FILE] = self._writer.module.content()

    def _refer(self, value: Any) -> ast.expr | None:
        if name := self._variable(value):
            return ast.Name(name)
        if isinstance(value, Call) and value.op == PYTHON_OP:
            return self.functions.write_call(value)
        return self.functions.write_derivation(value) if isinstance(value, RayData) else None

    def _variable(self, value: Any) -> str:
        """Returns the variable in ``definitions.py`` that has a value, or ""."""
        if isinstance(value, Definition):
            return self._define(Statement(value))
        return self._shared.get(_sharing_key(value), ("",))[0] if self._shared else ""

    def _share(self, statement: Statement) -> None:
        value, writer = statement.value, self._writer
        code = writer.construct(value, **statement.arguments) if statement.arguments else value
        syntax = writer.write(Line(code, statement.remark))
        name = writer.module.assign(statement.name, syntax, comment=statement.comment)
        value = value.run() if isinstance(value, Spelling) else value
        self._shared[_sharing_key(value)] = name, value  # the value must outlive its id

    def _define(self, statement: Statement) -> str:
        """Returns a definition's variable, after writing it and its dependencies."""
        definition: Definition = statement.value
        key, user = (kind_of(definition), definition.name), self._users[-1]
        if key not in self._variables:
            self._users.append(describe(definition))
            call = self._writer.construct(definition, **statement.arguments)
            self._users.pop()
            name = statement.name or short_name(definition.name).lower()
            name = self._writer.module.assign(name, call, kind_name(definition), statement.comment)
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

    def _add_model(self, statement: Statement) -> None:
        model: CanvasModel = statement.value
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
            self._define(Statement(each))
        self._users.pop()
        problem = model.family.rpartition(".")[2]
        folder = unique_name(model.family, self.models) if problem in self.models else problem
        self.models[folder] = model
        with error_context(describe(model)):
            files = self._model_files(statement)
        self.files.update({f"models/{folder}/{name}": text for name, text in files.items()})

    def _model_files(self, statement: Statement) -> dict[str, bytes]:
        model: CanvasModel = statement.value
        docstring, files = statement.docstring or f"The model {model.family}.", dict[str, bytes]()
        module = Module(docstring, imports_names=bool(statement.docstring))

        def refer(value: Any) -> ast.expr | None:
            name = self._variable(value)
            return module.imported("definitions", name) if name else None

        changes: dict[str, Any] = {"services": (), **statement.arguments}
        if model.metric == model.default_metric:
            changes["metric"] = ""
        if model.report_every == model.default_report_interval:
            changes["report_every"] = None
        steps = {step: function for step in CODE_FIELDS if (function := getattr(model, step))}
        metrics = {f"{metric}_metric": metric.function for metric in model.custom_metrics}
        writer = SyntaxWriter(module, refer)
        if steps or metrics:
            files, names = write_steps(steps | metrics)
            functions = {key: module.imported(STEPS_MODULE, name) for key, name in names.items()}

            def write_metric(metric: Metric) -> ast.expr:
                return writer.construct(metric, **{metric.form: functions[f"{metric}_metric"]})

            changes = model.map_metrics(write_metric) | changes | {s: functions[s] for s in steps}
        module.assign("MODEL", writer.construct(model, **changes), comment=statement.comment)
        return files | {MODEL_FILE: module.content()}

    @property
    def definitions(self) -> dict[str, Definition]:
        """The definitions by their variable in ``definitions.py``."""
        return {each.name: each.definition for each in self._variables.values()}


def _sharing_key(value: Any) -> Hashable:
    """Equal calls are the same value. A column is not, since other sources may have its name."""
    key: Hashable = structural_key(value) if isinstance(value, Call) else id(value)
    return key
