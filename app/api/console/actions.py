"""What people do in the console: sign in and out, give orders, promote."""

from __future__ import annotations

from typing import Annotated
from urllib.parse import parse_qsl

from fastapi import Depends, Request
from fastapi.responses import HTMLResponse, RedirectResponse, Response

from tondo.app.access.roles import Role
from tondo.app.api.callers import Callers
from tondo.app.api.console.rendering import HOME, go, page
from tondo.app.api.console.sessions import COOKIE, Sessions, refuse_other_sites
from tondo.app.api.routing import Caller, Installed, Routes
from tondo.app.deployments import operations as deployment_operations
from tondo.app.errors import TondoError
from tondo.app.models import operations as model_operations

routes = Routes("Console")


async def _form(request: Request) -> dict[str, str]:
    """The fields of a form, which browsers send as in an address."""
    return dict(parse_qsl((await request.body()).decode(errors="replace")))


Form = Annotated[dict[str, str], Depends(_form)]


@routes.get("/sign-in")
def sign_in_page(next: str = "") -> HTMLResponse:
    """Asks for an API key."""
    return page("sign-in", None, next=next)


@routes.post("/sign-in")
def sign_in(request: Request, form: Form) -> Response:
    """Opens a session with an API key."""
    refuse_other_sites(request.method, request.headers)
    callers: Callers = request.app.state.callers
    header, following = f"Bearer {form.get('key', '').strip()}", form.get("next", "")
    try:
        _ = callers.by_key(header) or callers.by_sign_on(header)
    except TondoError as error:
        return page("sign-in", None, 401, problem=error.what, next=following)
    return _opened(request, header, following)


@routes.get("/enter")
def enter(request: Request, ticket: str = "") -> Response:
    """Opens a session with a ticket of ``tondo console``."""
    header = _sessions(request).redeem(ticket)
    if header is None:
        problem = "The link has expired or was already used. Run tondo console again."
        return page("sign-in", None, 401, problem=problem, next="")
    return _opened(request, header)


@routes.post("/sign-out")
def sign_out(request: Request) -> Response:
    """Ends the session."""
    _sessions(request).close(request.cookies.get(COOKIE, ""))
    answer = go("sign-in")
    answer.delete_cookie(COOKIE, path="/api")
    return answer


@routes.add("POST", "/deployments/{deployment}", Role.OWNER)
def order(platform: Installed, who: Caller, deployment: str, form: Form) -> RedirectResponse:
    """Gives an order to a rollout."""
    order = deployment_operations.Order.model_validate(form)
    deployment_operations.order_rollout(platform, who, deployment, order)
    return go("deployments", deployment)


@routes.add("POST", "/models/{reference}", Role.OWNER)
def promote(platform: Installed, reference: str, form: Form) -> RedirectResponse:
    """Makes a version champion."""
    version = model_operations.show(platform, reference)
    move = model_operations.Move(version=version["version"], reason=form.get("reason", ""))
    model_operations.promote(platform, version["family"], "champion", move)
    return go("models", reference)


def _opened(request: Request, header: str, following: str = "") -> RedirectResponse:
    """Opens a session, and goes on to the page that was asked for."""
    is_page = following.startswith(f"{HOME}/") and ".." not in following
    answer = RedirectResponse(following, 303) if is_page else go()
    is_private = "https" in (request.url.scheme, request.headers.get("x-forwarded-proto"))
    session = _sessions(request).open(header)
    answer.set_cookie(COOKIE, session, path="/api", httponly=True, secure=is_private)
    return answer


def _sessions(request: Request) -> Sessions:
    sessions: Sessions = request.app.state.sessions
    return sessions
