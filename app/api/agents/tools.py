"""Operations as tools of coding agents.

An agent has the permissions of its API key, or of the user who started it. A change takes two
calls: the first returns a plan, the second carries it out.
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
from tondo.app.operations.declaring import AnyOperation, checked, is_body, sent_files
from tondo.app.operations.results import StartedWork, UploadedFile, WorkState
from tondo.app.projects import operations as project_operations

Run = Callable[..., Any]
"""Runs an operation with its arguments, for whoever the agent works for.

One that takes long is begun, and returns the id of its ``work``.
"""
_PLANNING = ("dry_run", "planned_at")
"""Fields that the two calls of a change set by themselves."""
_ROWS = "rows"
"""The field of a request with a file of rows, which agents may also give as they are."""
_PATIENCE_S, _POLL_S = 45.0, 0.3
"""How long an agent waits for work; many give up after a minute."""
_LATER = "It is still running. Ask files_show_work for its result."
_CONFIRM = "Leave it out to see the plan. Then repeat the call with the text from that answer."


@dataclass(frozen=True)
class Tool:
    """An operation whose arguments are all on one level."""

    name: str
    operation: AnyOperation

    @cached_property
    def arguments(self) -> type[BaseModel]:
        """The arguments of the operation, those in its body among them."""
        fields: dict[str, Any] = {}
        for name, part in self.operation.parts.items():
            if is_body(part.annotation):
                body = part.annotation.model_fields.items()
                fields |= {n: (field.annotation, field) for n, field in body if n not in _PLANNING}
                if _ROWS in sent_files(part.annotation):
                    is_needed = part.annotation.model_fields[_ROWS].is_required()
                    fields[_ROWS] = (list[dict[str, Any]] | str | None, ... if is_needed else None)
            else:
                default = ... if part.default is part.empty else part.default
                fields[name] = (part.annotation, default)
        if self.operation.changes:
            fields["confirm"] = (str, Field("", description=_CONFIRM))
        bodies = (p.annotation for p in self.operation.parts.values() if is_body(p.annotation))
        is_open = any(body.model_config.get("extra") == "allow" for body in bodies)
        config = ConfigDict(extra="allow" if is_open else "forbid")
        return create_model(self.name, __config__=config, **fields)

    def answer(self, run: Run, arguments: Mapping[str, Any]) -> Any:
        """What the operation returns, or the plan of a change that was not confirmed."""
        nested = self._nested(checked(self.arguments, arguments))
        if not self.operation.changes:
            return self._done(run, nested)
        request = {name: value for name, value in arguments.items() if name != "confirm"}
        text = json.dumps([self.name, request], sort_keys=True)
        digest = hashlib.sha256(text.encode()).hexdigest()[:12]
        confirmed, _, position = str(arguments.get("confirm", "")).partition("-")
        if confirmed == digest:
            return self._done(run, self._confirmed(nested, position))
        plan = self._plan(run, nested)
        confirm = f"{digest}-{plan['position']}" if "position" in plan else digest
        return UnconfirmedToolCall(
            done=False, change=self.about, request=request, plan=plan, confirm=confirm
        )

    def _done(self, run: Run, arguments: Mapping[str, Any]) -> Any:
        """What the operation returns. Rows are sent as a file, and those that it makes are read."""
        body = arguments.get("request")
        if isinstance(body, dict) and _ROWS in self._files and body.get(_ROWS) is not None:
            file = body[_ROWS]
            if isinstance(file, list):
                upload: UploadedFile = run(files_and_work.send_rows, request={_ROWS: file})
                file = upload["file"]
            is_one = not self.operation.reads_many(_ROWS)
            arguments = {**arguments, "request": {**body, _ROWS: file if is_one else [file]}}
        answer = run(self.operation, **arguments)
        if not self.operation.takes_long:
            return answer
        started: StartedWork = answer
        state: WorkState
        latest = monotonic() + _PATIENCE_S
        while not (state := run(files_and_work.show_work, work=started["work"]))["ended"]:
            if monotonic() >= latest:
                return RunningToolCall(
                    work=started["work"], progress=state["progress"], next=_LATER
                )
            sleep(_POLL_S)
        if "type" in self.operation.fields:
            rows = run(files_and_work.read_rows, file=started["work"])
            return {**state["result"], "file": started["work"], "first": rows}
        return state["result"]

    @property
    def _files(self) -> set[str]:
        """The fields of the request that name files."""
        bodies = (p.annotation for p in self.operation.parts.values() if is_body(p.annotation))
        return {name for body in bodies for name in sent_files(body)}

    @property
    def about(self) -> str:
        """What the operation does."""
        return inspect.getdoc(self.operation.function) or ""

    def _nested(self, flat: BaseModel) -> dict[str, Any]:
        """The arguments as the operation takes them."""
        return {
            name: flat.model_dump(
                include={*part.annotation.model_fields, *(flat.model_extra or ())},
                by_alias=True,
                exclude_unset=True,
            )
            if is_body(part.annotation)
            else getattr(flat, name)
            for name, part in self.operation.parts.items()
        }

    def _plan(self, run: Run, arguments: Mapping[str, Any]) -> dict[str, Any]:
        """What would change, for operations that can tell."""
        if self.operation is project_operations.apply:
            wanted = {n: v for n, v in arguments["wanted"].items() if n in ("resources", "whole")}
            return dict(run(project_operations.plan, wanted=wanted))
        trial = self._with_body(arguments, "dry_run", True)
        return {} if trial is None else {"trial": self._done(run, trial)}

    def _confirmed(self, arguments: Mapping[str, Any], position: str) -> Mapping[str, Any]:
        """The arguments to do what was planned, unless others have changed the same since then."""
        if position.isdecimal():
            return self._with_body(arguments, "planned_at", int(position)) or arguments
        return self._with_body(arguments, "dry_run", False) or arguments

    def _with_body(
        self, arguments: Mapping[str, Any], field: str, value: Any
    ) -> Mapping[str, Any] | None:
        """The arguments with another field in their body; None if it has no such field."""
        for name, part in self.operation.parts.items():
            if is_body(part.annotation) and field in part.annotation.model_fields:
                alias = part.annotation.model_fields[field].alias or field
                return {**arguments, name: {**arguments[name], alias: value}}
        return None


_ALL = (Tool(f"{area.tool_prefix}_{each.name}", each) for area, each in all_operations())
TOOLS = {tool.name: tool for tool in _ALL}
