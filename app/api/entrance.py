"""The entrance of the control API: it identifies callers before it reads their requests."""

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

from tondo.app.access.roles import EVERYWHERE, PROJECT_HEADER, Identity, Role, caller
from tondo.app.api.callers import Callers
from tondo.app.api.console.sessions import (
    COOKIE,
    Sessions,
    refuse_other_sites,
)
from tondo.app.api.refusals import Refusals
from tondo.serving.refusals import UNKNOWN, Refusal
from tondo.serving.web.access import refuse_other_names

LARGEST_BODY = 32 * 1024 * 1024
MOST_HELD = 16 * LARGEST_BODY
REFUSED = 1008
"""The code with which a WebSocket is closed for those who may not use it."""
_ASKING = 8
"""How many threads may wait for the provider of single sign-on."""

Scope = MutableMapping[str, Any]
Message = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[Message]]
Send = Callable[[Message], Awaitable[None]]
App = Callable[[Scope, Receive, Send], Awaitable[None]]


class Entrance:
    """Identifies callers, for the routes and the record of changes, and limits their requests.

    ``refused`` makes the answer to an error. ``is_open`` are paths for everybody. ``held`` counts
    the bytes of the bodies in memory.
    """

    def __init__(
        self,
        app: App,
        callers: Callers,
        sessions: Sessions,
        refused: Callable[[Request, Exception], Response],
        is_open: frozenset[str],
    ) -> None:
        self._app = app
        self._callers = callers
        self._sessions = sessions
        self._refused = refused
        self._is_open = is_open
        self._asking = CapacityLimiter(_ASKING)
        self.held = 0

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handles one ASGI connection."""
        if scope["type"] not in ("http", "websocket"):
            await self._app(scope, receive, send)
            return
        request = HTTPConnection(scope)
        if scope["type"] == "websocket" or scope["path"] in self._is_open:
            send = partial(_send_and_record, request, send)
        try:
            if scope["path"] not in self._is_open:
                who = await self._identify(self._authorization(request))
                caller.set(replace(who, project=request.headers.get(PROJECT_HEADER, "")))
        except Exception as error:
            if scope["type"] == "websocket":
                await send({"type": "websocket.close", "code": REFUSED})
            else:
                await self._refused(Request(scope), error)(scope, receive, send)
            return
        body = _Body(self, receive)
        try:
            await self._app(scope, body.receive, send)
        finally:
            self.held -= body.size

    def _authorization(self, request: HTTPConnection) -> str:
        """The header, or that of the browser's session. Raises Forbidden."""
        if self._callers.are_not_asked:
            refuse_other_names(request.headers.get("host", "").encode() or b"no host")
        header = request.headers.get("authorization", "")
        if header.lower().startswith("bearer "):
            return header
        # Browsers let every site open a WebSocket, which has no method.
        refuse_other_sites(request.scope.get("method", "POST"), request.headers)
        return self._sessions.authorization(request.cookies.get(COOKIE, "")) or header

    async def _identify(self, authorization: str) -> Identity:
        """Threads of their own wait for the provider, so that keys work while it is silent."""
        known = await run_in_threadpool(self._callers.by_key, authorization)
        if known is not None:
            return known
        ask = partial(self._callers.by_sign_on, authorization)
        return await to_thread.run_sync(ask, limiter=self._asking)


async def _send_and_record(request: HTTPConnection, send: Send, message: Message) -> None:
    """Records the refusals that raise no error: of a WebSocket, and of a console sign-in."""
    refusals: Refusals = request.app.state.refusals
    path, who = request.scope["path"], caller.get()
    if message["type"] == "websocket.close" and message.get("code") == REFUSED:
        if who is None:
            actor = refusals.stranger(request.headers.get("authorization", ""))
            refusals.add(Refusal(actor, "API", path, "WebSocket: Unauthorized"))
        elif not who.may(Role.VIEWER, EVERYWHERE):
            refusals.add(Refusal(who.name, "API", path, "WebSocket: Not Found"))
    elif message["type"] == "http.response.start" and message["status"] == 401:
        what = f"{request.scope['method']}: Unauthorized"
        refusals.add(Refusal(UNKNOWN, "console", path, what, "the sign-in failed"))
    await send(message)


class _Body:
    """Receives a body, and refuses the rest of one for which there is no room."""

    def __init__(self, entrance: Entrance, receive: Receive) -> None:
        self._entrance, self._receive = entrance, receive
        self.size = 0

    async def receive(self) -> Message:
        """The next message of the connection. Raises HTTPException."""
        message = await self._receive()
        size = len(message.get("body", b""))
        self.size += size
        self._entrance.held += size
        if self.size > LARGEST_BODY:
            raise HTTPException(413)
        if self._entrance.held > MOST_HELD:
            raise HTTPException(503)
        return message
