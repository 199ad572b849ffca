"""Wraps operations as MCP tools for coding agents.

An agent has the permissions of its API key, or of the user who started it. Write operations require
two calls: the first returns a plan, and the second confirms and applies it.
"""

from __future__ import annotations

import hashlib
import inspect
import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import cached_property
from time import monotonic, sleep
from typing import Any

from pydantic import BaseModel, ConfigDict, Field, create_model

from tondo.app.api.registry import all_operations
from tondo.app.api.results.agents import RunningToolCall, UnconfirmedToolCall
from tondo.app.operations import files_and_work
from tondo.app.operations.declaring import AnyOperation, file_fields, is_body_model, validate_body
from tondo.app.operations.results import StartedWork, UploadedFile, WorkState
from tondo.app.projects.apply import operations as project_operations

Run = Callable[..., Any]
"""Runs an operation on behalf of the agent's user.

A long-running operation starts in the background and returns its ``work`` id.
"""
_PLAN_FIELDS = ("dry_run", "planned_at")
"""Fields that the plan and confirm calls set automatically."""
_ROWS_FIELD = "rows"
"""The request field for a data file. Agents can also pass the rows inline."""
_TIMEOUT_S, _POLL_INTERVAL_S = 45.0, 0.3
"""How long a call waits for background work. Many agents time out after a minute."""
_STILL_RUNNING_HINT = "The operation is still running. Call files_show_work to get its result."
_CONFIRM_DESCRIPTION = (
    "Omit to see the plan. Then repeat the call with the confirm value from the response."
)


@dataclass(frozen=True)
class McpTool:
    """An operation exposed as an MCP tool, with a flat argument list."""

    name: str
    operation: AnyOperation

    @cached_property
    def arguments(self) -> type[BaseModel]:
        """The Pydantic model of the tool's arguments, including the request body fields."""
        fields: dict[str, Any] = {}
        for name, parameter in self.operation.parts.items():
            if is_body_model(parameter.annotation):
                body = parameter.annotation.model_fields.items()
                fields |= {
                    n: (field.annotation, field) for n, field in body if n not in _PLAN_FIELDS
                }
                if _ROWS_FIELD in file_fields(parameter.annotation):
                    is_required = parameter.annotation.model_fields[_ROWS_FIELD].is_required()
                    fields[_ROWS_FIELD] = (
                        list[dict[str, Any]] | str | None,
                        ... if is_required else None,
                    )
            else:
                default = ... if parameter.default is parameter.empty else parameter.default
                fields[name] = (parameter.annotation, default)
        if self.operation.changes:
            fields["confirm"] = (str, Field("", description=_CONFIRM_DESCRIPTION))
        allows_extra = any(body.model_config.get("extra") == "allow" for body in self._bodies)
        config = ConfigDict(extra="allow" if allows_extra else "forbid")
        return create_model(self.name, __config__=config, **fields)

    def answer(self, run: Run, arguments: Mapping[str, Any]) -> Any:
        """Runs the operation. For an unconfirmed write, returns a plan instead."""
        nested_arguments = self._nest_arguments(validate_body(self.arguments, arguments))
        if not self.operation.changes:
            return self._execute(run, nested_arguments)
        request = {name: value for name, value in arguments.items() if name != "confirm"}
        text = json.dumps([self.name, request], sort_keys=True)
        digest = hashlib.sha256(text.encode()).hexdigest()[:12]
        confirmed_digest, _, position = str(arguments.get("confirm", "")).partition("-")
        if confirmed_digest == digest:
            return self._execute(
                run, self._arguments_for_confirmed_plan(nested_arguments, position)
            )
        plan = self._plan_changes(run, nested_arguments)
        confirmation_token = f"{digest}-{plan['position']}" if "position" in plan else digest
        return UnconfirmedToolCall(
            done=False,
            change=self.description,
            request=request,
            plan=plan,
            confirm=confirmation_token,
        )

    def _execute(self, run_operation: Run, arguments: Mapping[str, Any]) -> Any:
        """Runs the operation, uploading inline rows and previewing any output rows."""
        body = arguments.get("request")
        takes_file = any(_ROWS_FIELD in file_fields(model) for model in self._bodies)
        if isinstance(body, dict) and takes_file and body.get(_ROWS_FIELD) is not None:
            file = body[_ROWS_FIELD]
            if isinstance(file, list):
                upload: UploadedFile = run_operation(
                    files_and_work.send_rows, request={_ROWS_FIELD: file}
                )
                file = upload["file"]
            is_single_file = _ROWS_FIELD not in self.operation.route.file_lists
            arguments = {
                **arguments,
                "request": {**body, _ROWS_FIELD: file if is_single_file else [file]},
            }
        result = run_operation(self.operation, **arguments)
        if not self.operation.is_long_running:
            return result
        response: StartedWork = result
        state: WorkState
        deadline = monotonic() + _TIMEOUT_S
        while not (state := run_operation(files_and_work.show_work, work=response["work"]))[
            "ended"
        ]:
            if monotonic() >= deadline:
                return RunningToolCall(
                    work=response["work"], progress=state["progress"], next=_STILL_RUNNING_HINT
                )
            sleep(_POLL_INTERVAL_S)
        if self.operation.route.has_output_type:
            rows = run_operation(files_and_work.read_rows, file=response["work"])
            return {**state["result"], "file": response["work"], "first": rows}
        return state["result"]

    @property
    def _bodies(self) -> list[type[BaseModel]]:
        return [p.annotation for p in self.operation.parts.values() if is_body_model(p.annotation)]

    @property
    def description(self) -> str:
        """The tool's description, taken from the operation's docstring."""
        return inspect.getdoc(self.operation.function) or ""

    def _nest_arguments(self, flat_arguments: BaseModel) -> dict[str, Any]:
        """Converts flat tool arguments to the operation's nested arguments."""
        return {
            name: flat_arguments.model_dump(
                include={*parameter.annotation.model_fields, *(flat_arguments.model_extra or ())},
                by_alias=True,
                exclude_unset=True,
            )
            if is_body_model(parameter.annotation)
            else getattr(flat_arguments, name)
            for name, parameter in self.operation.parts.items()
        }

    def _plan_changes(self, run_operation: Run, arguments: Mapping[str, Any]) -> dict[str, Any]:
        """Returns the planned changes, or an empty dict if the operation has no dry run."""
        if self.operation is project_operations.apply:
            desired_state = {
                n: v for n, v in arguments["wanted"].items() if n in ("resources", "whole")
            }
            return dict(run_operation(project_operations.plan, wanted=desired_state))
        dry_run_arguments = self._with_body_field(arguments, "dry_run", True)
        return (
            {}
            if dry_run_arguments is None
            else {"trial": self._execute(run_operation, dry_run_arguments)}
        )

    def _arguments_for_confirmed_plan(
        self, arguments: Mapping[str, Any], position: str
    ) -> Mapping[str, Any]:
        """Returns the arguments for executing a confirmed plan.

        ``position`` is the catalog position at planning time, used to detect concurrent changes.
        """
        if position.isdecimal():
            return self._with_body_field(arguments, "planned_at", int(position)) or arguments
        return self._with_body_field(arguments, "dry_run", False) or arguments

    def _with_body_field(
        self, arguments: Mapping[str, Any], field: str, value: Any
    ) -> Mapping[str, Any] | None:
        """Returns the arguments with a body field set, or None if there is no such field."""
        for name, parameter in self.operation.parts.items():
            if is_body_model(parameter.annotation) and field in parameter.annotation.model_fields:
                alias = parameter.annotation.model_fields[field].alias or field
                return {**arguments, name: {**arguments[name], alias: value}}
        return None


_ALL_TOOLS = (
    McpTool(f"{area.tool_prefix}_{each.name}", each)
    for area, each in all_operations()
    if area.tool_prefix
)
TOOLS = {tool.name: tool for tool in _ALL_TOOLS}
