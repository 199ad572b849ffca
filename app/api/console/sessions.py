"""Browser sessions, each tied to the API key or token that opened it."""

from __future__ import annotations

import secrets
import threading
from collections.abc import Mapping
from dataclasses import dataclass
from urllib.parse import urlsplit

from tondo.features.durations import HOUR, MINUTE
from tondo.features.system.clock import Clock
from tondo.serving.errors import Forbidden

SESSION_COOKIE = "tondo_session"
_SESSION_TTL, _TICKET_TTL = 12 * HOUR, MINUTE
_MAX_SESSIONS = 10_000


@dataclass(frozen=True, slots=True)
class _Credential:
    authorization: str
    until: int


class SessionStore:
    """An in-memory session store. A session's key is validated again on every request.

    A ticket is a single-use token that lets an authenticated caller open a browser session.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._lock = threading.Lock()
        self._sessions: dict[str, _Credential] = {}
        self._tickets: dict[str, _Credential] = {}

    def ticket(self, authorization: str) -> str:
        """Creates a single-use sign-in ticket that expires after one minute."""
        return self._add_credential(self._tickets, authorization, _TICKET_TTL)

    def redeem_ticket(self, ticket: str) -> str | None:
        """Consumes a ticket and returns its Authorization header, or None if it is invalid."""
        with self._lock:
            entry = self._tickets.pop(ticket, None)
        return entry.authorization if entry and self._clock.now() < entry.until else None

    def open(self, authorization: str) -> str:
        """Opens a session and returns its id for the cookie."""
        return self._add_credential(self._sessions, authorization, _SESSION_TTL)

    def close(self, session: str) -> None:
        """Ends a session."""
        with self._lock:
            self._sessions.pop(session, None)

    def authorization(self, session_id: str) -> str:
        """Returns a session's Authorization header, or "" if the session is not open."""
        entry = self._sessions.get(session_id)
        return entry.authorization if entry and self._clock.now() < entry.until else ""

    def _add_credential(self, entries: dict[str, _Credential], authorization: str, ttl: int) -> str:
        token, now = secrets.token_urlsafe(32), self._clock.now()
        with self._lock:
            for expired_token in [
                key for key, credential in entries.items() if credential.until <= now
            ]:
                del entries[expired_token]
            while len(entries) >= _MAX_SESSIONS:
                del entries[next(iter(entries))]
            entries[token] = _Credential(authorization, now + ttl)
        return token


def check_same_origin(method: str, headers: Mapping[str, str]) -> None:
    """Raises Forbidden for a state-changing cross-site request (CSRF protection).

    Requests without origin headers are allowed, because only non-browser clients omit them.
    """
    fetch_site, origin = headers.get("sec-fetch-site"), headers.get("origin")
    # Prefer Sec-Fetch-Site, because a proxy may rewrite the Host header.
    is_same_origin = (
        fetch_site == "same-origin"
        if fetch_site
        else urlsplit(origin or "").netloc == headers.get("host")
    )
    if method not in ("GET", "HEAD") and (fetch_site or origin is not None) and not is_same_origin:
        raise Forbidden("cross-site requests are not allowed", "Send the request from the console.")
