"""ASGI middleware that authenticates control API callers before reading request bodies."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, MutableMapping
from dataclasses import replace
from functools import partial
from typing import Any

from anyio import CapacityLimiter, to_thread
from starlette.concurrency import run_in_threadpool
from starlette.exceptions import HTTPException
from starlette.requests import HTTPConnection, Request
from starlette.responses import Response

from tondo.app.access.roles import ALL_PROJECTS, PROJECT_HEADER, Identity, Role, caller
from tondo.app.api.callers import Callers
from tondo.app.api.console.sessions import (
    SESSION_COOKIE,
    SessionStore,
    check_same_origin,
)
from tondo.app.api.refusals import Refusals
from tondo.app.installation.current_user import represented_user
from tondo.serving.callers import CALLER_HEADER, represented_caller
from tondo.serving.refusals import UNKNOWN_ACTOR, RejectedRequest
from tondo.serving.web.access import require_local_host

MAX_BODY_BYTES = 32 * 1024 * 1024
MAX_BUFFERED_BYTES = 16 * MAX_BODY_BYTES
WS_POLICY_VIOLATION = 1008
"""The WebSocket close code for unauthorized callers."""
_MAX_SIGN_ON_THREADS = 8
"""The maximum number of threads that can wait for the identity provider."""

Scope = MutableMapping[str, Any]
Message = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[Message]]
Send = Callable[[Message], Awaitable[None]]
AsgiApp = Callable[[Scope, Receive, Send], Awaitable[None]]


class AuthMiddleware:
    """Authenticates each request, sets the current caller and limits body sizes.

    ``error_handler`` converts an error to a response. ``public_paths`` need no authentication.
    ``held`` is the total size in bytes of the request bodies in memory.
    """

    def __init__(
        self,
        app: AsgiApp,
        callers: Callers,
        sessions: SessionStore,
        error_handler: Callable[[Request, Exception], Response],
        public_paths: frozenset[str],
    ) -> None:
        self._app = app
        self._authenticator = callers
        self._sessions = sessions
        self._error_handler = error_handler
        self._public_paths = public_paths
        self._sign_on_limiter = CapacityLimiter(_MAX_SIGN_ON_THREADS)
        self.held = 0

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handles one ASGI connection."""
        if scope["type"] not in ("http", "websocket"):
            await self._app(scope, receive, send)
            return
        request = HTTPConnection(scope)
        if scope["type"] == "websocket" or scope["path"] in self._public_paths:
            send = partial(_send_and_record, request, send)
        try:
            if scope["path"] not in self._public_paths:
                identity = await self._authenticate(self._get_authorization(request))
                caller.set(replace(identity, project=request.headers.get(PROJECT_HEADER, "")))
                user = request.headers.get(CALLER_HEADER, "")
                represented_user.set(represented_caller(identity.name, user))
        except Exception as error:
            if scope["type"] == "websocket":
                await send({"type": "websocket.close", "code": WS_POLICY_VIOLATION})
            else:
                await self._error_handler(Request(scope), error)(scope, receive, send)
            return
        body = _LimitedBody(self, receive)
        try:
            await self._app(scope, body.receive, send)
        finally:
            self.held -= body.size

    def _get_authorization(self, request: HTTPConnection) -> str:
        """Returns the Authorization header of the request or of its browser session.

        Raises Forbidden for a cross-site request.
        """
        if self._authenticator.is_auth_disabled:
            require_local_host(request.headers.get("host", "").encode() or b"no host")
        header = request.headers.get("authorization", "")
        if header.lower().startswith("bearer "):
            return header
        # Any site can open a WebSocket, so check it like a POST request.
        check_same_origin(request.scope.get("method", "POST"), request.headers)
        return self._sessions.authorization(request.cookies.get(SESSION_COOKIE, "")) or header

    async def _authenticate(self, authorization: str) -> Identity:
        """Authenticates a caller.

        Single sign-on has its own thread limit, so API keys still work while the provider hangs.
        """
        identity = await run_in_threadpool(self._authenticator.authenticate_key, authorization)
        if identity is not None:
            return identity
        authenticate = partial(self._authenticator.authenticate_sign_on, authorization)
        return await to_thread.run_sync(authenticate, limiter=self._sign_on_limiter)


async def _send_and_record(request: HTTPConnection, send: Send, message: Message) -> None:
    """Sends an ASGI message and records rejected WebSockets and sign-ins in the audit log.

    These rejections raise no exception, so the error handler never sees them.
    """
    refusal_buffer: Refusals = request.app.state.refusals
    path, identity = request.scope["path"], caller.get()
    if message["type"] == "websocket.close" and message.get("code") == WS_POLICY_VIOLATION:
        if identity is None:
            actor = refusal_buffer.unauthenticated_actor(request.headers.get("authorization", ""))
            refusal_buffer.add(RejectedRequest(actor, "API", path, "WebSocket: Unauthorized"))
        elif not identity.may(Role.VIEWER, ALL_PROJECTS):
            refusal_buffer.add(RejectedRequest(identity.name, "API", path, "WebSocket: Not Found"))
    elif message["type"] == "http.response.start" and message["status"] == 401:
        summary = f"{request.scope['method']}: Unauthorized"
        refusal_buffer.add(
            RejectedRequest(UNKNOWN_ACTOR, "console", path, summary, "the sign-in failed")
        )
    await send(message)


class _LimitedBody:
    """Receives a request body, enforcing the per-request and total size limits."""

    def __init__(self, middleware: AuthMiddleware, receive: Receive) -> None:
        self._middleware, self._receive = middleware, receive
        self.size = 0

    async def receive(self) -> Message:
        """Returns the next ASGI message. Raises HTTPException if a limit is exceeded."""
        message = await self._receive()
        size = len(message.get("body", b""))
        self.size += size
        self._middleware.held += size
        if self.size > MAX_BODY_BYTES:
            raise HTTPException(413)
        if self._middleware.held > MAX_BUFFERED_BYTES:
            raise HTTPException(503)
        return message
