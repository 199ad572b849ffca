"""Captures the function that a schedule runs."""

from __future__ import annotations

import inspect
from dataclasses import replace
from pathlib import Path

from tondo.app.catalog.resources import Resource
from tondo.app.errors import DefinitionError
from tondo.app.projects.apply.service.loading.execution import locate_errors, run_file
from tondo.app.projects.user_code import CAPTURED
from tondo.features.values.naming import did_you_mean


def with_step_code(resource: Resource) -> Resource:
    """Adds the code of a schedule's ``run``, whose file is relative to the schedule's own."""
    if resource.kind != "Schedule" or not resource.spec.get("run"):
        return resource
    from tondo.features.user_code.capture import capture

    path, _, name = resource.spec["run"].rpartition(":")
    file = (Path(resource.origin).parent / path).resolve()
    if not file.is_file():
        if "code" in resource.spec:  # as `tondo get` prints it
            return resource
        hint = f"Write its path relative to {Path(resource.origin).name}."
        raise DefinitionError(f"{resource.address}: file {path} not found", hint)
    functions = {n: each for n, each in vars(run_file(file)).items() if inspect.isfunction(each)}
    if name not in functions:
        hint = did_you_mean(name, functions, "functions")
        raise DefinitionError(f"{resource.address}: {path} has no function {name!r}", hint)
    if len(inspect.signature(functions[name]).parameters) > 1 or inspect.iscoroutinefunction(
        functions[name]
    ):
        raise DefinitionError(
            f"{resource.address}: a schedule cannot call {name} as it is declared",
            f"Write def {name}():, or def {name}(due): to get the time at which the run was due.",
        )
    with locate_errors(file):
        digest = capture(functions[name], allows_tondo=True).digest
    code = {"is": CAPTURED, "name": name, "digest": digest}
    return replace(resource, spec={**resource.spec, "code": code})
