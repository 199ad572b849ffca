"""Console form handlers for signing in and out, controlling rollouts and promoting models."""

from __future__ import annotations

from typing import Annotated
from urllib.parse import parse_qsl

from fastapi import Depends, Request
from fastapi.responses import HTMLResponse, RedirectResponse, Response

from tondo.app.access.roles import Role
from tondo.app.api.callers import Callers
from tondo.app.api.console.rendering import CONSOLE_PATH, redirect_to, render_page
from tondo.app.api.console.sessions import SESSION_COOKIE, SessionStore, check_same_origin
from tondo.app.api.routing import Caller, PlatformDep, RouteGroup
from tondo.app.errors import TondoError
from tondo.app.models.registry import operations as model_operations
from tondo.app.serving.deployments import operations as deployment_operations

routes = RouteGroup("Console")


async def _parse_form(request: Request) -> dict[str, str]:
    """Parses a URL-encoded form body."""
    return dict(parse_qsl((await request.body()).decode(errors="replace")))


Form = Annotated[dict[str, str], Depends(_parse_form)]


@routes.get("/sign-in")
def sign_in_page(next: str = "") -> HTMLResponse:
    """Renders the sign-in form."""
    return render_page("sign-in", None, next=next)


@routes.post("/sign-in")
def sign_in(request: Request, form: Form) -> Response:
    """Opens a session with an API key."""
    check_same_origin(request.method, request.headers)
    authenticator: Callers = request.app.state.callers
    authorization, next_path = f"Bearer {form.get('key', '').strip()}", form.get("next", "")
    try:
        _ = authenticator.authenticate_key(authorization) or authenticator.authenticate_sign_on(
            authorization
        )
    except TondoError as error:
        return render_page("sign-in", None, 401, problem=error.what, next=next_path)
    return _start_session(request, authorization, next_path)


@routes.get("/enter")
def enter(request: Request, ticket: str = "") -> Response:
    """Opens a session with a ticket from ``tondo console``."""
    authorization = _session_store(request).redeem_ticket(ticket)
    if authorization is None:
        problem = "The link has expired or was already used. Run tondo console again."
        return render_page("sign-in", None, 401, problem=problem, next="")
    return _start_session(request, authorization)


@routes.post("/sign-out")
def sign_out(request: Request) -> Response:
    """Ends the session."""
    _session_store(request).close(request.cookies.get(SESSION_COOKIE, ""))
    response = redirect_to("sign-in")
    response.delete_cookie(SESSION_COOKIE, path="/api")
    return response


@routes.add("POST", "/deployments/{deployment}", Role.OWNER)
def order(platform: PlatformDep, who: Caller, deployment: str, form: Form) -> RedirectResponse:
    """Pauses, resumes, promotes, aborts or undoes a rollout."""
    command = deployment_operations.Order.model_validate(form)
    deployment_operations.order_rollout(platform, who, deployment, command)
    return redirect_to("deployments", deployment)


@routes.add("POST", "/models/{reference}", Role.OWNER, reads_data=False)
def promote(platform: PlatformDep, reference: str, form: Form) -> RedirectResponse:
    """Promotes a model version to champion."""
    version = model_operations.show(platform, reference)
    alias_change = model_operations.Move(version=version["version"], reason=form.get("reason", ""))
    model_operations.promote(platform, version["family"], "champion", alias_change)
    return redirect_to("models", reference)


def _start_session(request: Request, authorization: str, next_path: str = "") -> RedirectResponse:
    """Opens a session and redirects to the page that was originally requested."""
    is_console_page = next_path.startswith(f"{CONSOLE_PATH}/") and ".." not in next_path
    response = RedirectResponse(next_path, 303) if is_console_page else redirect_to()
    is_https = "https" in (request.url.scheme, request.headers.get("x-forwarded-proto"))
    session_id = _session_store(request).open(authorization)
    response.set_cookie(SESSION_COOKIE, session_id, path="/api", httponly=True, secure=is_https)
    return response


def _session_store(request: Request) -> SessionStore:
    sessions: SessionStore = request.app.state.sessions
    return sessions
