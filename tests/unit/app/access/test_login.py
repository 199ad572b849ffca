"""``tondo login``: people sign in once, and their programs have a valid token from then on."""

from __future__ import annotations

import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlsplit

import httpx
import pytest

from tests.servers.identity_provider import CLIENT, IdentityProvider, identity_provider
from tests.support.app.single_sign_on import settings
from tondo.app.access.login import bearer, sign_in, signed_in
from tondo.app.access.login.client import OidcClient, SignOnConfig
from tondo.app.access.login.flows import run_device_flow
from tondo.app.access.single_sign_on import SignedInUser, SingleSignOn, sign_on_info
from tondo.features.durations import HOUR, SECOND
from tondo.features.system.clock import SystemClock
from tondo.features.testing import ManualClock
from tondo.serving.errors import Unauthorized

SIGN_ON = "/api/v1/sign-on"


@pytest.fixture(autouse=True)
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A home directory of the test's own."""
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    return tmp_path


@pytest.fixture
def provider() -> Iterator[IdentityProvider]:
    """A provider, at whose address the platform says how to sign in, too."""
    with identity_provider() as running:
        running.now = time.time()
        running.pages[SIGN_ON] = (200, sign_on_info(settings(running)))
        yield running


def visit(page: str) -> httpx.Response:
    """What a browser does whose user is signed in to the provider already."""
    return httpx.get(page, follow_redirects=True, trust_env=False)


def post(page: str, form: dict[str, str]) -> httpx.Response:
    """What a browser does after the user has filled in a form."""
    return httpx.post(page, data=form, follow_redirects=True, trust_env=False)


@pytest.fixture
def browser(monkeypatch: pytest.MonkeyPatch) -> None:
    """A machine with a browser."""
    monkeypatch.setattr("webbrowser.get", lambda: None)
    monkeypatch.setattr("webbrowser.open", visit)


@pytest.mark.usefixtures("browser")
def test_people_sign_in_once(tondo: Any, provider: IdentityProvider, home: Path) -> None:
    """The platform then knows them by their token, until they sign out."""
    url = provider.issuer
    ran = tondo("login", f"{url}/")
    assert (ran.code, ran.out) == (0, f"signed in to {url} as ann@shop.test\n"), ran.err
    person = SingleSignOn(settings(provider), SystemClock()).authenticate_user(bearer(url))
    assert person.name == "ann@shop.test"
    ran = tondo("logout")
    assert (ran.code, ran.out) == (0, f"signed out of {url}\n")
    assert provider.asked[-1] == "/revoke"
    with pytest.raises(Unauthorized, match="you are not signed in"):
        bearer(url)
    assert tondo("logout").out == "You are not signed in to any platform.\n"
    ran = tondo("logout", url)
    assert (ran.code, ran.out) == (1, "")
    assert "signed in to no platform" in ran.err


@pytest.mark.filterwarnings("ignore::DeprecationWarning")  # between its own libraries
def test_a_provider_that_others_wrote_agrees(provider: IdentityProvider) -> None:
    """Tondo and the provider of the other tests could share a misunderstanding."""
    from oidc_provider_mock import User, run_server_in_thread

    ann = User(
        sub="ann", claims={"email": "ann@shop.test", "email_verified": True, "groups": ["risk"]}
    )
    with run_server_in_thread(user_claims=[ann], require_nonce=True) as server:
        issuer = f"http://localhost:{server.server_port}"
        chosen = settings(provider, issuer=issuer, public_client_secret="any")
        provider.pages[SIGN_ON] = (200, sign_on_info(chosen))
        sign_in(provider.issuer, print, lambda page: post(page, {"sub": "ann"}))
        person = SingleSignOn(chosen, SystemClock()).authenticate_user(bearer(provider.issuer))
    assert person == SignedInUser("ann@shop.test", ("risk",))


def test_tokens_are_private(provider: IdentityProvider, home: Path) -> None:
    """Neither the file nor its folder can be read by others."""
    sign_in(provider.issuer, print, visit)
    (file,) = home.rglob("*.json")
    assert file.stat().st_mode & 0o777 == 0o600
    assert file.parent.stat().st_mode & 0o777 == 0o700


def test_a_token_is_renewed_once_for_all(provider: IdentityProvider) -> None:
    """A refresh token is accepted only once, so processes that need a new token take turns."""
    clock = ManualClock(int(provider.now) * SECOND)
    url = provider.issuer
    sign_in(url, print, visit, clock=clock)
    asked = len(provider.asked)
    first = bearer(url, clock)
    assert len(provider.asked) == asked
    clock.advance(HOUR)
    provider.now += 3600
    with ThreadPoolExecutor(8) as pool:
        (second,) = set(pool.map(lambda _: bearer(url, clock), range(20)))
    assert second != first
    assert provider.asked[asked:].count("/token") == 1
    clock.advance(HOUR)
    provider.now += 3600
    assert bearer(url, clock) not in (first, second)


def test_a_sign_in_that_cannot_be_renewed_is_told(provider: IdentityProvider) -> None:
    """The hint is the command that signs in again."""
    clock = ManualClock(int(provider.now) * SECOND)
    sign_in(provider.issuer, print, visit, clock=clock)
    clock.advance(HOUR)
    provider.refusals = ["invalid_grant"]
    with pytest.raises(Unauthorized, match="invalid_grant") as caught:
        bearer(provider.issuer, clock)
    assert caught.value.hint == f"Run: tondo login {provider.issuer}"


def test_only_the_answer_to_this_sign_in_counts(provider: IdentityProvider) -> None:
    """Another state is turned away, and does not end the wait for the right one."""

    def misled(page: str) -> None:
        (redirect,) = parse_qs(urlsplit(page).query)["redirect_uri"]
        for wrong in ("?code=evil&state=x", "?code=evil", "favicon.ico", "?state=%ff"):
            assert visit(f"{redirect}/{wrong}").status_code == 400
        assert visit(page).status_code == 200

    assert sign_in(provider.issuer, print, misled) == "ann@shop.test"


@pytest.mark.parametrize(
    "claims", [{"nonce": "another"}, {"nonce": None}, {"aud": "another"}, {"exp": 1}], ids=str
)
def test_a_wrong_token_signs_nobody_in(provider: IdentityProvider, claims: dict[str, Any]) -> None:
    """Nothing is kept of it."""
    provider.claims |= claims
    with pytest.raises(Unauthorized) as caught:
        sign_in(provider.issuer, print, visit)
    assert caught.value.hint
    assert signed_in() == []


@pytest.mark.usefixtures("browser")
def test_a_refusal_is_told_in_the_words_of_the_provider(
    tondo: Any, provider: IdentityProvider
) -> None:
    """Whether on its page, or when the code is exchanged."""
    for refusals in (["access_denied"], ["unauthorized_client", ""]):
        provider.refusals = [each for each in refusals if each]
        ran = tondo("login", provider.issuer)
        assert ran.code == 1
        assert refusals[0] in ran.err
        assert "Hint: " in ran.err


@pytest.mark.parametrize("options", [(), ("--no-browser",)])
def test_without_a_browser_another_device_signs_in(
    tondo: Any,
    provider: IdentityProvider,
    monkeypatch: pytest.MonkeyPatch,
    options: tuple[str, ...],
) -> None:
    """The command shows where, and with which code."""
    provider.metadata["device_authorization_endpoint"] = f"{provider.issuer}/device"
    provider.interval = 0.01
    if options:
        monkeypatch.setattr("webbrowser.get", lambda: None)
    else:
        monkeypatch.setattr("webbrowser._tryorder", [])
    ran = tondo("login", provider.issuer, *options)
    assert (ran.code, ran.out) == (0, f"signed in to {provider.issuer} as ann@shop.test\n")
    assert f"{provider.issuer}/activate" in ran.err
    assert "WDJB-MJHT" in ran.err


def test_a_device_asks_as_often_as_the_provider_allows(provider: IdentityProvider) -> None:
    """And less often when told to slow down."""
    provider.metadata["device_authorization_endpoint"] = f"{provider.issuer}/device"
    provider.refusals = ["slow_down", "authorization_pending"]
    client = OidcClient(SignOnConfig(provider.issuer, CLIENT, "openid email"), SystemClock())
    waited: list[float] = []
    assert run_device_flow(client, print, SystemClock(), waited.append).who == "ann@shop.test"
    assert waited == [2, 2, 7]


@pytest.mark.parametrize("refusal", ["access_denied", "expired_token"])
def test_a_device_that_is_refused_ends_the_wait(provider: IdentityProvider, refusal: str) -> None:
    """So does a code that nobody enters."""
    provider.metadata["device_authorization_endpoint"] = f"{provider.issuer}/device"
    client = OidcClient(SignOnConfig(provider.issuer, CLIENT, "openid"), SystemClock())
    provider.refusals = [refusal]
    with pytest.raises(Unauthorized, match=refusal):
        run_device_flow(client, print, SystemClock(), print)
    clock = ManualClock()
    provider.refusals = ["authorization_pending"] * 50
    with pytest.raises(Unauthorized, match="expired before it was entered"):
        run_device_flow(client, print, clock, lambda seconds: clock.advance(int(seconds) * SECOND))


def test_a_page_can_be_opened_by_hand(provider: IdentityProvider) -> None:
    """Where there is neither a browser nor a way to sign in on another device."""

    def show(line: str) -> None:
        visit(line.splitlines()[1])

    assert sign_in(provider.issuer, show, None) == "ann@shop.test"


@pytest.mark.parametrize(
    ("page", "said"),
    [
        ((404, {"detail": "no single sign-on here", "hint": "Use an API key."}), "sign-on here"),
        ((404, {}), "single sign-on is not enabled"),
        ((200, {}), "valid sign-on settings"),
        ((200, {"issuer": 1, "clientId": 2, "scopes": 3}), "valid sign-on settings"),
        (
            (500, {"issuer": "https://a.test", "clientId": "b", "scopes": "c"}),
            "valid sign-on settings",
        ),
        ((200, {"issuer": "http://a.test", "clientId": "b", "scopes": "c"}), "must use https"),
    ],
    ids=str,
)
def test_a_platform_without_single_sign_on_is_told(
    tondo: Any, provider: IdentityProvider, page: Any, said: str
) -> None:
    """With a hint, and no browser is opened."""
    provider.pages[SIGN_ON] = page
    ran = tondo("login", provider.issuer)
    assert ran.code == 1
    assert said in ran.err
    assert "Hint: " in ran.err


@pytest.mark.parametrize("url", ["", "shop", "shop.test:80", "ftp://h", "http://", "http://a:b@h"])
@pytest.mark.parametrize("command", ["login", "logout"])
def test_what_is_no_address_is_refused(tondo: Any, command: str, url: str) -> None:
    """With the exit code for wrong usage, and an example."""
    ran = tondo(command, url)
    assert ran.code == 2
    assert "https://tondo.example.com" in ran.err


def test_a_port_that_is_taken_is_named(provider: IdentityProvider) -> None:
    """With the option that chooses another one."""
    port = urlsplit(provider.issuer).port
    assert port is not None
    with pytest.raises(Exception, match=f"port {port}") as caught:
        sign_in(provider.issuer, print, visit, port)
    assert "--port" in str(caught.value)
