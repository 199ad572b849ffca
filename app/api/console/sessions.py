"""Sessions of browsers, each with the key or token that opened it."""

from __future__ import annotations

import secrets
import threading
from collections.abc import Mapping
from dataclasses import dataclass
from urllib.parse import urlsplit

from tondo.features.durations import HOUR, MINUTE
from tondo.features.system.clock import Clock
from tondo.serving.errors import Forbidden

COOKIE = "tondo_session"
_LENGTH, _TICKET = 12 * HOUR, MINUTE
_MOST = 10_000


@dataclass(frozen=True, slots=True)
class _Open:
    authorization: str
    until: int


class Sessions:
    """The open sessions, in memory. The key behind one is checked again with each request.

    A ticket opens one session, once: it signs an already identified caller in to the browser.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._lock = threading.Lock()
        self._sessions: dict[str, _Open] = {}
        self._tickets: dict[str, _Open] = {}

    def ticket(self, authorization: str) -> str:
        """A text that opens a session within a minute."""
        return self._add(self._tickets, authorization, _TICKET)

    def redeem(self, ticket: str) -> str | None:
        """The header that a ticket stands for; None for one that is unknown, used or too old."""
        with self._lock:
            found = self._tickets.pop(ticket, None)
        return found.authorization if found and self._clock.now() < found.until else None

    def open(self, authorization: str) -> str:
        """The id of a new session, for the cookie."""
        return self._add(self._sessions, authorization, _LENGTH)

    def close(self, session: str) -> None:
        """Ends a session."""
        with self._lock:
            self._sessions.pop(session, None)

    def authorization(self, session: str) -> str:
        """The header of a session; empty if it is not open."""
        found = self._sessions.get(session)
        return found.authorization if found and self._clock.now() < found.until else ""

    def _add(self, place: dict[str, _Open], authorization: str, length: int) -> str:
        name, now = secrets.token_urlsafe(32), self._clock.now()
        with self._lock:
            for old in [key for key, each in place.items() if each.until <= now]:
                del place[old]
            while len(place) >= _MOST:
                del place[next(iter(place))]
            place[name] = _Open(authorization, now + length)
        return name


def refuse_other_sites(method: str, headers: Mapping[str, str]) -> None:
    """Raises Forbidden for a change that another site makes a browser ask for.

    Browsers say where a request comes from. Without that, it is from a program.
    """
    site, origin = headers.get("sec-fetch-site"), headers.get("origin")
    # A proxy can change the host, but not what the browser says about the site.
    is_own = site == "same-origin" if site else urlsplit(origin or "").netloc == headers.get("host")
    if method not in ("GET", "HEAD") and (site or origin is not None) and not is_own:
        raise Forbidden("the request comes from another site", "Use the console's own pages.")
