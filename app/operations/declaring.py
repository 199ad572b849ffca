"""Declares operations: typed functions with the role that they need, and their place in the API.

An operation gets the installation and its caller, then its own arguments. The control API makes a
route of each, and ``Store`` and ``Remote`` call it here or through that route.
"""

from __future__ import annotations

import inspect
import pkgutil
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext
from contextvars import ContextVar
from dataclasses import dataclass, replace
from enum import Enum
from functools import cached_property
from importlib import import_module
from typing import Any, Generic, NewType, ParamSpec, TypeVar
from urllib.parse import quote

from pydantic import BaseModel, Field, ValidationError

from tondo.app.access.roles import EVERYWHERE, Identity, Role, caller
from tondo.app.catalog.kinds import kind_of
from tondo.app.catalog.names import STORED
from tondo.app.errors import BadInput, Hidden, NotFound, TondoError
from tondo.app.installation.audit_log.entries import ACCESS, REFUSED, outcome_of
from tondo.app.installation.audit_log.record import on_record, record_failure
from tondo.app.installation.compose import Platform
from tondo.app.operations.audit_entries import outcome_in, subject_of, summary_of
from tondo.app.operations.permissions import forbidden, of_caller, refuse_without, seen
from tondo.app.operations.project_lookup import SLASH, SUBJECTS, called
from tondo.app.operations.reach import role_for
from tondo.app.operations.starting_runs import check_on_record
from tondo.features.system.progress import Advance
from tondo.serving.web.problem import status_of

interface: ContextVar[str] = ContextVar("tondo_interface", default="")
"""The protocol of the current call, for the audit log, unless it is HTTP or Python."""
_API = "/api/v1"
NewFile = NewType("NewFile", str)
"""The path of a file that an operation makes. Over HTTP, it can be fetched afterwards."""
P = ParamSpec("P")
R = TypeVar("R", covariant=True)
Body = TypeVar("Body", bound=BaseModel)
Page = NewType("Page", str)
"""HTML."""
ROWS = "rows"
"""The field of a request that takes data files; only it also takes folders."""
_SENT: dict[str, Any] = {"format": "file"}


def sent_file(default: Any = ..., **about: Any) -> Any:
    """A field with the path of a file. Over HTTP, it has the id of one that was sent."""
    return Field(default, json_schema_extra=_SENT, **about)


def sent_files(body: type[BaseModel]) -> Iterator[str]:
    """The fields of a body that name files."""
    fields = body.model_fields.items()
    return (name for name, field in fields if field.json_schema_extra == _SENT)


def here(project: str = "") -> Identity:
    """Who works on the platform's own machine, for a project if there is one."""
    return Identity("", {EVERYWHERE: Role.OPERATOR}, project)


class Scope(Enum):
    """In which projects a caller needs the role of an operation."""

    EVERYWHERE = "everywhere"
    CHOSEN = "in one; the operation itself leaves out what is of others"


@dataclass(frozen=True)
class Operation(Generic[P, R]):
    """A function that the API has at a path, with the role that it needs there.

    ``noted`` is the kind of what it changes, if that leaves no other entry in the audit.
    """

    function: Callable[P, R]
    method: str
    path: str
    role: Role
    scope: Scope
    changes: bool
    noted: str

    def __call__(self, *arguments: P.args, **named: P.kwargs) -> R:
        if not self.changes:
            return self.function(*arguments, **named)
        bound = self.signature.bind(*arguments, **named).arguments
        return self._recorded(bound["platform"], caller.get() or here(), bound)

    @property
    def name(self) -> str:
        """The function's name."""
        return self.function.__name__

    @cached_property
    def signature(self) -> inspect.Signature:
        """The function's parameters, with their types."""
        return inspect.signature(self.function, eval_str=True)

    @property
    def takes_long(self) -> bool:
        """Whether it may take minutes: the API starts it, and callers ask for its result."""
        return any(part.annotation == Advance for part in self.signature.parameters.values())

    @property
    def is_always_recorded(self) -> bool:
        """Whether every call gets an entry in the audit log, and not only one that fails."""
        return self.changes and (bool(self.noted) or self.takes_long)

    @property
    def makes_file(self) -> bool:
        """Whether it writes a file, whose path it gets."""
        return any(part.annotation is NewFile for part in self.signature.parameters.values())

    @property
    def fields(self) -> Collection[str]:
        """The fields of the body of its requests."""
        bodies = (p.annotation for p in self.parts.values() if is_body(p.annotation))
        return {name for body in bodies for name in body.model_fields}

    def reads_many(self, field: str) -> bool:
        """Whether a field of the request takes several files."""
        bodies = [p.annotation for p in self.parts.values() if is_body(p.annotation)]
        return any(body.model_fields[field].annotation == list[str] for body in bodies)

    @property
    def parts(self) -> Mapping[str, inspect.Parameter]:
        """The parameters that callers give."""
        known = (Platform, Identity, Advance, NewFile)
        parts = self.signature.parameters.items()
        return {name: part for name, part in parts if part.annotation not in known}

    def call(self, platform: Platform, who: Identity, **arguments: Any) -> R:
        """Runs it here, with the names that the caller means. Raises BadInput for a bad body."""
        return self.run(platform, who, **self.named(platform, who, **arguments))

    def named(self, platform: Platform, who: Identity, **arguments: Any) -> dict[str, Any]:
        """The arguments with stored names and checked bodies. Raises BadInput."""
        bodies = {name: p.annotation for name, p in self.parts.items() if is_body(p.annotation)}
        with self.errors_on_record(platform, who, arguments):
            named = called(of_caller(platform, who), self._in_path(arguments))
            read = {name: checked(kind, arguments[name]) for name, kind in bodies.items()}
        return {**arguments, **named, **read}

    def run(self, platform: Platform, who: Identity, **arguments: Any) -> R:
        """Runs it here with named arguments."""
        about: dict[Any, Any] = {Platform: replace(platform, project=STORED), Identity: who}
        for name, part in self.signature.parameters.items():
            if part.annotation in (Platform, Identity):
                arguments[name] = about[part.annotation]
        return self._recorded(platform, who, arguments)

    def check(self, platform: Platform, who: Identity, **arguments: Any) -> None:
        """Raises Forbidden without the role, and NotFound for what the caller may not see."""
        try:
            check_caller(platform, who, self.role, self.scope, self._in_path(arguments))
        except TondoError as error:
            self._record_refusal(platform, arguments, error)
            raise

    def request(self, **arguments: Any) -> tuple[str, str, Any, dict[str, Any]]:
        """The method, path, body and query with which the control API runs it."""
        parts = self._in_path(arguments)
        names = {name: quote(text.replace("/", SLASH), safe="") for name, text in parts.items()}
        path = self.path.format(**names)
        rest = {
            name: value
            for name, value in arguments.items()
            if name not in parts and value is not None
        }
        bodies = [rest.pop(name) for name in [*rest] if is_body(self.parts[name].annotation)]
        return self.method, path, next(iter(bodies), None), rest

    @contextmanager
    def errors_on_record(
        self, platform: Platform, who: Identity, arguments: Mapping[str, Any]
    ) -> Iterator[None]:
        """Records any error of a change, and the refusal of a read."""
        try:
            with self._hiding(who):
                yield
        except BaseException as error:
            if self.changes:
                record_failure(platform, error, *self._entry(platform, who, arguments))
            else:
                self._record_refusal(platform, arguments, error)
            raise

    def _recorded(self, platform: Platform, who: Identity, arguments: Mapping[str, Any]) -> R:
        function: Callable[..., R] = self.function
        if not self.is_always_recorded:
            with self.errors_on_record(platform, who, arguments):
                return function(**arguments)
        entry = self._entry(platform, who, arguments)
        with on_record(platform, *entry) as attempt, self._hiding(who):
            result = function(**arguments)
            attempt.outcome, attempt.reason = outcome_in(self.name, _body(arguments), result)
        return result

    def _hiding(self, who: Identity) -> AbstractContextManager[None]:
        """If the path names nothing of a project, the function itself hides what others own."""
        is_checked = any(f"{{{name}}}" in self.path for name in SUBJECTS)
        return nullcontext() if is_checked else _hidden_from(who)

    def _record_refusal(
        self, platform: Platform, arguments: Mapping[str, Any], error: BaseException
    ) -> None:
        if isinstance(error, TondoError) and outcome_of(error) == REFUSED:
            path = _API + self.path.format_map(defaultdict(str, self._in_path(arguments)))
            method = " via ".join(filter(None, (self.method, interface.get())))
            what = f"{method}: {status_of(error)[1]}"
            record_failure(platform, error, ACCESS, path, "refuse", what)

    def _entry(
        self, platform: Platform, who: Identity, arguments: Mapping[str, Any]
    ) -> tuple[str, str, str, str]:
        """The kind, name, action and details of a call, for the audit log."""
        body, path = _body(arguments), self._in_path(arguments)
        kind, name = subject_of(of_caller(platform, who), self.path, path, body, self.noted)
        via = f"via {interface.get()}" if interface.get() else ""
        what = ", ".join(filter(None, (summary_of(body), via)))
        return kind, name, self.name.replace("_", " "), what

    def _in_path(self, arguments: Mapping[str, Any]) -> dict[str, str]:
        return {name: str(each) for name, each in arguments.items() if f"{{{name}}}" in self.path}


AnyOperation = Operation[..., Any]


def _body(arguments: Mapping[str, Any]) -> BaseModel | None:
    return next((each for each in arguments.values() if isinstance(each, BaseModel)), None)


@contextmanager
def _hidden_from(who: Identity) -> Iterator[None]:
    """Raises NotFound as Hidden, unless the caller sees all projects.

    Whether the thing exists makes no difference, or the audit log would reveal it.
    """
    try:
        yield
    except NotFound as error:
        if isinstance(error, Hidden) or who.may(Role.VIEWER, EVERYWHERE):
            raise
        raise Hidden(error.what, error.hint) from error


def is_body(kind: Any) -> bool:
    """Whether a parameter of this type is the body of a request."""
    return isinstance(kind, type) and issubclass(kind, BaseModel)


def checked(kind: type[Body], body: Any) -> Body:
    """The body of a request as its type. Raises BadInput."""
    try:
        return kind.model_validate(body)
    except ValidationError as error:
        first = error.errors()[0]
        place = ".".join(map(str, first["loc"]))
        raise BadInput(f"{place}: {first['msg']}", "Correct it.") from None


def check_caller(
    platform: Platform, who: Identity, role: Role, scope: Scope, path: Mapping[str, str]
) -> dict[str, str]:
    """The stored names of what a path names, which the caller may see, and has the role for.

    Raises Forbidden and NotFound.
    """
    with _hidden_from(who):
        named = {**path, **called(of_caller(platform, who), path)}
    if "run" in named:
        check_on_record(platform, who, named["run"])
    if SUBJECTS.keys() & named.keys():
        with _hidden_from(who):
            projects = seen(who, platform, named)
        for project in projects:
            if role is Role.DEVELOPER and "kind" in named and not who.may(role, project):
                role = role_for(kind_of(named["kind"]))  # the hint must name a role that works
            refuse_without(who, role, project)
    elif scope is Scope.EVERYWHERE:
        refuse_without(who, role, EVERYWHERE)
    elif not who.may_somewhere(role):
        raise forbidden(who, role, "any project")
    return named


def operation(
    method: str,
    path: str,
    role: Role,
    scope: Scope = Scope.EVERYWHERE,
    *,
    changes: bool | None = None,
    noted: str = "",
) -> Callable[[Callable[P, R]], Operation[P, R]]:
    """Declares an operation; see ``Operation``. By default, only those with GET change nothing."""
    does = method != "GET" if changes is None else changes
    return lambda function: Operation(function, method, path, role, scope, does, noted)


def operations_in(module_name: str) -> list[AnyOperation]:
    """The operations that a module declares, or all modules of a package."""
    module = import_module(module_name)
    if hasattr(module, "__path__"):
        children = pkgutil.iter_modules(module.__path__, f"{module_name}.")
        return [each for child in children for each in operations_in(child.name)]
    named = [each for each in vars(module).values() if isinstance(each, Operation)]
    return [each for each in named if each.function.__module__ == module_name]
