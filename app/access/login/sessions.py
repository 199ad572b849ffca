"""Who is signed in to which platform, in private files in the user's configuration folder."""

from __future__ import annotations

import json
from collections.abc import Callable
from contextlib import suppress
from dataclasses import asdict, dataclass
from pathlib import Path
from urllib.parse import quote, unquote

import typer

from tondo.app.access.keys import locked, write_private
from tondo.app.access.login.client import Client, Offer, Tokens, offer_of
from tondo.app.access.login.flows import DEVICE_ENDPOINT, by_browser, by_device
from tondo.app.errors import BadInput, NotFound, TondoError
from tondo.features.durations import MINUTE
from tondo.features.system.clock import Clock, SystemClock
from tondo.serving.errors import Unauthorized

_CLOCK = SystemClock()


@dataclass(frozen=True, slots=True)
class _Session:
    url: str
    offer: Offer
    tokens: Tokens


def address(url: str) -> str:
    """The address of a platform in its usual form. Raises BadInput if it is none."""
    import httpx

    try:
        place = httpx.URL(url.strip()).copy_with(query=None, fragment=None)
    except httpx.InvalidURL as error:
        raise BadInput(f"{url!r} is not an address: {error}", _EXAMPLE) from None
    if place.scheme not in ("http", "https") or not place.host or place.userinfo:
        raise BadInput(f"{url!r} is not the address of a platform", _EXAMPLE)
    return str(place).rstrip("/")


def sign_in(
    url: str,
    show: Callable[[str], object],
    open_page: Callable[[str], object] | None,
    port: int = 0,
    clock: Clock = _CLOCK,
) -> str:
    """Signs the user in to a platform, and returns their name.

    Without ``open_page`` they sign in on another device, if the provider allows it, or open the
    page that is shown.
    """
    url = address(url)
    offer = offer_of(url)
    client = Client(offer, clock)
    if open_page is None and client.has(DEVICE_ENDPOINT):
        tokens = by_device(client, show, clock)
    else:
        tokens = by_browser(
            client,
            open_page
            or (lambda page: show(f"Open this page in a browser on this machine:\n{page}")),
            port,
        )
    with locked(_folder() / "lock"):
        _keep(_Session(url, offer, tokens))
    return tokens.who


def bearer(url: str, clock: Clock = _CLOCK) -> str:
    """The current token for a platform, renewed if it expires within a minute.

    Raises Unauthorized if the user is not signed in there.
    """
    url = address(url)
    session = _read(url)
    if clock.now() < session.tokens.expires_at - MINUTE:
        return session.tokens.token
    with locked(_folder() / "lock"):  # most providers accept a refresh token only once
        session = _read(url)  # another process may have renewed it
        if clock.now() >= session.tokens.expires_at - MINUTE:
            session = _renewed(session, clock)
            _keep(session)
    return session.tokens.token


def sign_out(url: str) -> None:
    """Forgets the tokens for a platform, after asking the provider to revoke them.

    Raises NotFound if the user is not signed in there.
    """
    url = address(url)
    with locked(_folder() / "lock"):
        if not _file(url).exists():
            others = ", ".join(signed_in()) or "no platform"
            raise NotFound(f"you are not signed in to {url}", f"You are signed in to {others}.")
        with suppress(TondoError):  # without the provider's help, they expire by themselves
            session = _read(url)
            client, refresh_token = Client(session.offer, _CLOCK), session.tokens.refresh_token
            if refresh_token and client.has("revocation_endpoint"):
                client.post("revocation_endpoint", token=refresh_token)
        _file(url).unlink()


def signed_in() -> list[str]:
    """The addresses of the platforms that the user is signed in to."""
    return sorted(unquote(file.stem) for file in _folder().glob("*.json"))


def _renewed(session: _Session, clock: Clock) -> _Session:
    refresh_token = session.tokens.refresh_token
    if not refresh_token:
        raise Unauthorized(f"the sign-in to {session.url} has expired", _again(session.url))
    client = Client(session.offer, clock)
    answer = client.post("token_endpoint", grant_type="refresh_token", refresh_token=refresh_token)
    try:
        tokens = client.tokens(answer, refresh_token=refresh_token)
    except Unauthorized as error:
        raise Unauthorized(error.what, _again(session.url)) from None
    return _Session(session.url, session.offer, tokens)


def _folder() -> Path:
    return Path(typer.get_app_dir("tondo")) / "sign-ins"


def _file(url: str) -> Path:
    return _folder() / f"{quote(url, safe='')}.json"


def _read(url: str) -> _Session:
    try:
        data = json.loads(_file(url).read_text())
        return _Session(url, Offer(**data["offer"]), Tokens(**data["tokens"]))
    except FileNotFoundError:
        raise Unauthorized(f"you are not signed in to {url}", _again(url)) from None
    except (ValueError, TypeError, KeyError):
        raise Unauthorized(f"{_file(url)} is damaged", _again(url)) from None


def _keep(session: _Session) -> None:
    write_private(_file(session.url), json.dumps(asdict(session), indent=1))


def _again(url: str) -> str:
    return f"Run: tondo login {url}"


_EXAMPLE = "Write it like https://tondo.example.com or http://127.0.0.1:8000."
