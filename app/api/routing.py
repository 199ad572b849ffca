"""Routes of the control API, each with the role that it needs.

A route without a role cannot be written. One that is about something, such as ``{deployment}``,
needs the role in the project of that deployment; others need it everywhere, unless they choose for
themselves what a caller may see.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable
from dataclasses import dataclass, replace
from inspect import Parameter, Signature
from typing import Annotated, Any, TypeVar

from fastapi import APIRouter, Depends, Query, Request, Response
from fastapi.responses import HTMLResponse

from tondo.app.access.roles import Identity, Role, caller
from tondo.app.api.role_hints import explain
from tondo.app.catalog.names import STORED
from tondo.app.installation.compose import Platform
from tondo.app.operations.declaring import (
    AnyOperation,
    Page,
    Scope,
    check_caller,
    is_body,
)
from tondo.app.operations.results import StartedWork
from tondo.app.operations.worker import begin
from tondo.serving.errors import Forbidden

Handler = TypeVar("Handler", bound=Callable[..., Any])


@dataclass(frozen=True, slots=True)
class Needs:
    """What a route asks of its callers."""

    role: Role
    scope: Scope
    route: tuple[str, str]

    def check(self, request: Request) -> None:
        """Raises Forbidden without the role, and NotFound for what the caller may not see."""
        platform, who, path = _platform(request), _identity(), request.path_params
        try:
            path.update(check_caller(platform, who, self.role, self.scope, path))
        except Forbidden as error:
            explain(platform.settings, who, self.route, error)
            raise


class Routes(APIRouter):
    """A group of routes with one OpenAPI tag.

    ``needs`` has what each of them asks for, and ``results`` the type of its JSON response, both by
    method and path.
    """

    def __init__(self, tag: str) -> None:
        super().__init__(tags=[tag])
        self.needs: dict[tuple[str, str], Needs] = {}
        self.results: dict[tuple[str, str], Any] = {}

    def add(
        self,
        method: str,
        path: str,
        role: Role,
        scope: Scope = Scope.EVERYWHERE,
        *,
        result: Any = None,
        **more: Any,
    ) -> Callable[[Handler], Handler]:
        """Declares a route; see ``Needs`` for ``role`` and ``scope``.

        ``result`` is the type of the JSON in a ``Response`` that the handler builds itself.
        """
        needs = self.needs[method, path] = Needs(role, scope, (method, path))

        def added(handler: Handler) -> Handler:
            shown = {"x-role": role.word, "x-scope": scope.name.lower()}
            self.add_api_route(
                path,
                handler,
                methods=[method],
                dependencies=[Depends(needs.check)],
                openapi_extra=shown,
                response_model=self._declare_result(method, path, handler, result),
                **more,
            )
            return handler

        return added

    def add_public(self, path: str) -> Callable[[Handler], Handler]:
        """Declares a GET route that needs no role."""

        def added(handler: Handler) -> Handler:
            model = self._declare_result("GET", path, handler)
            self.add_api_route(path, handler, response_model=model)
            return handler

        return added

    def _declare_result(
        self, method: str, path: str, handler: Callable[..., Any], result: Any = None
    ) -> Any:
        """Records the type of a route's result, and returns the model for FastAPI.

        That is never the type itself: FastAPI would drop or convert values to fit it, such as those
        that an earlier release stored, and HTTP would then answer differently from Python.
        """
        returned = inspect.signature(handler, eval_str=True).return_annotation
        is_raw = returned is Page or Response in getattr(returned, "__mro__", ())
        if result is not None or not is_raw:
            self.results[method, path] = result or returned
        return None if is_raw else Any

    def add_operation(self, operation: AnyOperation) -> None:
        """Declares the route of an operation."""
        is_page = operation.signature.return_annotation is Page
        more = {"response_class": HTMLResponse} if is_page else {}
        declare = self.add(
            operation.method, operation.path, operation.role, operation.scope, **more
        )
        declare(_handler(operation))


def _handler(operation: AnyOperation) -> Callable[..., Any]:
    """The operation as a function that FastAPI calls, which also takes its types from it."""

    def handler(platform: Platform, who: Identity, **arguments: Any) -> Any:
        return begin(platform, who, operation, **arguments)

    known = {"platform": Installed, "who": Caller}
    parts = [Parameter(n, Parameter.KEYWORD_ONLY, annotation=kind) for n, kind in known.items()]
    parts += [_routed(part, operation.path) for part in operation.parts.values()]
    returned = StartedWork if operation.takes_long else operation.signature.return_annotation
    handler.__name__, handler.__doc__ = operation.name, operation.function.__doc__
    signature = Signature(parts, return_annotation=returned)
    handler.__signature__ = signature  # type: ignore[attr-defined]
    handler.changes = operation.changes  # type: ignore[attr-defined]
    return handler


def _routed(part: Parameter, path: str) -> Parameter:
    """A parameter, which comes from the path, the body, or else the query."""
    kind = part.annotation
    if not is_body(kind) and f"{{{part.name}}}" not in path:
        kind = Annotated[kind, Query()]
    return part.replace(kind=Parameter.KEYWORD_ONLY, annotation=kind)


def _platform(request: Request) -> Platform:
    platform: Platform = request.app.state.platform
    return platform


def _identity() -> Identity:
    identity = caller.get()
    assert identity is not None, "the route has not identified its caller"
    return identity


async def _caller() -> Identity:
    return _identity()


async def _installed(request: Request) -> Platform:
    return replace(_platform(request), project=STORED)


Installed = Annotated[Platform, Depends(_installed)]
"""The installation that a handler works with."""
Caller = Annotated[Identity, Depends(_caller)]
"""Who makes the call."""
