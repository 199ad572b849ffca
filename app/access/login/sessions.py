"""Stores sign-in sessions as private files in the user's configuration folder."""

from __future__ import annotations

import json
from collections.abc import Callable
from contextlib import suppress
from dataclasses import asdict, dataclass
from pathlib import Path
from urllib.parse import quote, unquote

import typer

from tondo.app.access.keys import exclusive_file_lock
from tondo.app.access.login.client import OidcClient, SignOnConfig, Tokens, fetch_sign_on_config
from tondo.app.access.login.flows import DEVICE_ENDPOINT, run_browser_flow, run_device_flow
from tondo.app.errors import BadInput, NotFound, TondoError
from tondo.features.durations import MINUTE
from tondo.features.system.clock import Clock, SystemClock
from tondo.features.system.files import write_private_file
from tondo.features.system.privacy import make_private
from tondo.serving.errors import Unauthorized

_CLOCK = SystemClock()


@dataclass(frozen=True, slots=True)
class _Session:
    url: str
    offer: SignOnConfig
    tokens: Tokens


def address(url: str) -> str:
    """Normalizes a platform URL. Raises BadInput if it is invalid."""
    import httpx

    try:
        parsed_url = httpx.URL(url.strip()).copy_with(query=None, fragment=None)
    except httpx.InvalidURL as error:
        raise BadInput(f"{url!r} is not a valid URL: {error}", _URL_HINT) from None
    if parsed_url.scheme not in ("http", "https") or not parsed_url.host or parsed_url.userinfo:
        raise BadInput(f"{url!r} is not a valid platform URL", _URL_HINT)
    return str(parsed_url).rstrip("/")


def sign_in(
    url: str,
    show_message: Callable[[str], object],
    open_page: Callable[[str], object] | None,
    port: int = 0,
    clock: Clock = _CLOCK,
) -> str:
    """Signs the user in to a platform and returns their name.

    Without ``open_page``, uses the device flow if the provider supports it, and otherwise shows a
    URL to open.
    """
    url = address(url)
    config = fetch_sign_on_config(url)
    client = OidcClient(config, clock)
    if open_page is None and client.has_endpoint(DEVICE_ENDPOINT):
        tokens = run_device_flow(client, show_message, clock)
    else:
        tokens = run_browser_flow(
            client,
            open_page
            or (
                lambda page_url: show_message(
                    f"Open this page in a browser on this machine:\n{page_url}"
                )
            ),
            port,
        )
    with exclusive_file_lock(_sessions_folder() / "lock"):
        _save_session(_Session(url, config, tokens))
    return tokens.who


def bearer(url: str, clock: Clock = _CLOCK) -> str:
    """Returns the token for a platform, refreshing it if it expires within a minute.

    Raises Unauthorized if the user is not signed in to that platform.
    """
    url = address(url)
    session = _load_session(url)
    if clock.now() < session.tokens.expires_at - MINUTE:
        return session.tokens.token
    with exclusive_file_lock(
        _sessions_folder() / "lock"
    ):  # most providers accept a refresh token only once
        session = _load_session(url)  # another process may have renewed it
        if clock.now() >= session.tokens.expires_at - MINUTE:
            session = _refresh_session(session, clock)
            _save_session(session)
    return session.tokens.token


def sign_out(url: str) -> None:
    """Revokes and deletes the stored tokens for a platform.

    Raises NotFound if the user is not signed in to that platform.
    """
    url = address(url)
    with exclusive_file_lock(_sessions_folder() / "lock"):
        if not _session_file(url).exists():
            signed_in_urls = ", ".join(signed_in()) or "no platform"
            raise NotFound(
                f"you are not signed in to {url}", f"You are signed in to {signed_in_urls}."
            )
        with suppress(TondoError):  # if revocation fails, the tokens still expire
            session = _load_session(url)
            client, refresh_token = OidcClient(session.offer, _CLOCK), session.tokens.refresh_token
            if refresh_token and client.has_endpoint("revocation_endpoint"):
                client.post("revocation_endpoint", token=refresh_token)
        _session_file(url).unlink()


def signed_in() -> list[str]:
    """Returns the URLs of the platforms that the user is signed in to."""
    return sorted(unquote(file.stem) for file in _sessions_folder().glob("*.json"))


def _refresh_session(session: _Session, clock: Clock) -> _Session:
    refresh_token = session.tokens.refresh_token
    if not refresh_token:
        raise Unauthorized(f"your session for {session.url} has expired", _login_hint(session.url))
    client = OidcClient(session.offer, clock)
    response = client.post(
        "token_endpoint", grant_type="refresh_token", refresh_token=refresh_token
    )
    try:
        tokens = client.extract_tokens(response, refresh_token=refresh_token)
    except Unauthorized as error:
        raise Unauthorized(error.what, _login_hint(session.url)) from None
    return _Session(session.url, session.offer, tokens)


def _sessions_folder() -> Path:
    folder = Path(typer.get_app_dir("tondo")) / "sign-ins"
    make_private(folder)
    return folder


def _session_file(url: str) -> Path:
    return _sessions_folder() / f"{quote(url, safe='')}.json"


def _load_session(url: str) -> _Session:
    try:
        data = json.loads(_session_file(url).read_text())
        return _Session(url, SignOnConfig(**data["offer"]), Tokens(**data["tokens"]))
    except FileNotFoundError:
        raise Unauthorized(f"you are not signed in to {url}", _login_hint(url)) from None
    except ValueError, TypeError, KeyError:
        raise Unauthorized(f"{_session_file(url)} is damaged", _login_hint(url)) from None


def _save_session(session: _Session) -> None:
    write_private_file(_session_file(session.url), json.dumps(asdict(session), indent=1))


def _login_hint(url: str) -> str:
    return f"Run: tondo login {url}"


_URL_HINT = "Use a URL such as https://tondo.example.com or http://127.0.0.1:8000."
