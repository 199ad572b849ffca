"""Installs a model's requirements before its file runs, since the file may import them."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from types import ModuleType
from typing import Any

from tondo.app.errors import DefinitionError
from tondo.features.system.project_folders import MODEL_FILE
from tondo.training.requirements import activate_requirements


@contextmanager
def model_requirements(file: Path) -> Iterator[None]:
    """Activates the requirements that a file spells out, and explains a failure without them."""
    expression, constants = _find_requirements(file)
    try:
        requirements = () if expression is None else _evaluate(expression, constants)
    except ValueError, TypeError:  # only running the file tells them
        try:
            yield
        except ModuleNotFoundError as error:
            raise DefinitionError(
                f"{error}, and the model's requirements are known only once its file has run",
                'Write them out in this file, as in requirements=["lightning==2.6.6"].',
            ).with_traceback(error.__traceback__) from error
    else:
        if isinstance(requirements, list | tuple):  # the model refuses anything else
            activate_requirements(requirements)
        yield


def activate_declared(module: ModuleType) -> None:
    """Activates the requirements of the model in a file that has run, however it computed them."""
    if Path(str(module.__file__)).name.lower() == MODEL_FILE:
        activate_requirements(getattr(vars(module).get("MODEL"), "requirements", ()))


def _find_requirements(file: Path) -> tuple[ast.expr | None, dict[str, ast.expr]]:
    """Returns the ``requirements=`` of the last call that has them, and the file's variables."""
    variables, expression = dict[str, ast.expr](), None
    with suppress(SyntaxError, ValueError, OSError):  # running the file reports it
        if file.name.lower() == MODEL_FILE and b"requirements" in (source := file.read_bytes()):
            for statement in ast.parse(source).body:
                match statement:
                    case (
                        ast.Assign(targets=[ast.Name(id=name)], value=value)
                        | ast.AnnAssign(target=ast.Name(id=name), value=ast.expr() as value)
                    ):
                        variables[name] = value
                        if isinstance(value, ast.Call) and _makes_model(name, value):
                            keywords = {each.arg: each.value for each in value.keywords}
                            expression = keywords.get("requirements", expression)
    return expression, variables


def _makes_model(variable: str, call: ast.Call) -> bool:
    return variable == "MODEL" or ast.unparse(call.func).endswith("CanvasModel")


def _evaluate(expression: ast.expr, variables: dict[str, ast.expr]) -> Any:
    if isinstance(expression, ast.Name):
        expression = variables.get(expression.id, expression)
    return ast.literal_eval(expression)
