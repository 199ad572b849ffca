"""Single sign-on: only what the provider vouches for becomes an identity."""

from __future__ import annotations

import hmac
import json
import time
from base64 import urlsafe_b64encode
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from tests.servers.identity_provider import CLIENT, IdentityProvider, identity_provider
from tests.support.app.installation import wait_until
from tests.support.app.single_sign_on import settings
from tondo.app.access import json_requests
from tondo.app.access.single_sign_on import SignedInUser, SingleSignOn, sign_on_info
from tondo.app.api.callers import Callers
from tondo.app.errors import NotFound, TondoError, Unavailable
from tondo.app.installation.compose import open_platform
from tondo.app.installation.settings import load_settings
from tondo.features.durations import MINUTE, SECOND
from tondo.features.testing import ManualClock
from tondo.serving.errors import Unauthorized

NOW = 1_800_000_000 * SECOND
ANN = SignedInUser("ann@shop.test", ())


@pytest.fixture
def clock() -> ManualClock:
    """A clock of the test's own."""
    return ManualClock(NOW)


@pytest.fixture
def provider() -> Iterator[IdentityProvider]:
    """A provider whose tokens are issued now."""
    with identity_provider() as running:
        running.now = NOW / SECOND
        yield running


@pytest.fixture
def sign_on(provider: IdentityProvider, clock: ManualClock) -> SingleSignOn:
    """Single sign-on with the provider."""
    return SingleSignOn(settings(provider), clock)


def part(data: object) -> str:
    """A part of a token."""
    return urlsafe_b64encode(json.dumps(data).encode()).rstrip(b"=").decode()


def unsigned(provider: IdentityProvider) -> str:
    """A valid token's claims, which nobody signed."""
    claims = jwt.decode(provider.token(), options={"verify_signature": False})
    return f"{part({'alg': 'none', 'kid': 'first'})}.{part(claims)}."


def signed_with_the_public_key(provider: IdentityProvider) -> str:
    """The same claims, with the public key as the secret of an HMAC."""
    public = provider.keys["first"].public_key()
    secret = public.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
    text = f"{part({'alg': 'HS256', 'kid': 'first'})}.{unsigned(provider).split('.')[1]}"
    signature = hmac.digest(secret, text.encode(), "sha256")
    return f"{text}.{urlsafe_b64encode(signature).rstrip(b'=').decode()}"


def signed_by_another(provider: IdentityProvider) -> str:
    """The same claims, with the name of the provider's key and the signature of another."""
    claims = jwt.decode(provider.token(), options={"verify_signature": False})
    key = jwt.Key.load(ec.generate_private_key(ec.SECP256R1()), "ES256")
    return jwt.encode(claims, key, "ES256", {"kid": "first"})


def altered(provider: IdentityProvider) -> str:
    """A valid token whose claims were changed afterwards."""
    head, _, signature = provider.token().split(".")
    return f"{head}.{provider.token(email='eve@shop.test').split('.')[1]}.{signature}"


def test_a_valid_token_names_a_person_and_their_groups(
    provider: IdentityProvider, sign_on: SingleSignOn
) -> None:
    """The verified e-mail address is the name; there may be several groups, one or none."""
    assert sign_on.authenticate_user(provider.token()) == ANN
    for groups in (["risk", "ops"], "risk"):
        found = sign_on.authenticate_user(provider.token(groups=groups)).groups
        assert found == (tuple(groups) if isinstance(groups, list) else (groups,))


@pytest.mark.parametrize("verified", [False, None, "true", 1])
def test_an_address_that_is_not_verified_is_no_name(
    provider: IdentityProvider, clock: ManualClock, verified: object
) -> None:
    """The subject is, unless the settings demand the address."""
    token = provider.token(email_verified=verified)
    assert SingleSignOn(settings(provider), clock).authenticate_user(token).name == "7"
    with pytest.raises(Unauthorized, match="not verified"):
        SingleSignOn(settings(provider, name_claim="email"), clock).authenticate_user(token)


def test_the_settings_say_which_claims_count(
    provider: IdentityProvider, clock: ManualClock
) -> None:
    """Another name, other groups, and tokens of another client."""
    chosen = settings(provider, name_claim="upn", groups_claim="teams", audiences="portal, batch")
    token = provider.token(upn="ann", teams=["risk"], groups=["none"], aud=["x", "batch"])
    assert SingleSignOn(chosen, clock).authenticate_user(token) == SignedInUser("ann", ("risk",))
    assert SingleSignOn(chosen, clock).authenticate_user(provider.token(upn="ann")).name == "ann"


@pytest.mark.parametrize(
    "claims",
    [
        {"exp": NOW / SECOND - 31},
        {"exp": None},
        {"exp": "tomorrow"},
        {"exp": float("nan")},
        {"nbf": NOW / SECOND + 31},
        {"nbf": float("nan")},
        {"nbf": "today"},
        {"aud": "another"},
        {"aud": [f"{CLIENT}-2"]},
        {"aud": []},
        {"aud": None},
        {"iss": "https://another.test"},
        {"iss": None},
        {"sub": None},
        {"sub": "", "email": None, "email_verified": None},
        {"email": ""},
        {"email": None},
        {"email": ["ann@shop.test"]},
        {"email": "ann@shop.test\nroot"},
        {"email": "a" * 300},
        {"groups": {"risk": True}},
        {"groups": [1]},
        {"groups": ["risk\n"]},
    ],
    ids=str,
)
def test_a_wrong_claim_is_no_identity(
    provider: IdentityProvider, sign_on: SingleSignOn, claims: dict[str, Any]
) -> None:
    """Each is refused with a hint, although the provider signed it."""
    with pytest.raises(Unauthorized) as caught:
        sign_on.authenticate_user(provider.token(**claims))
    assert caught.value.hint


@pytest.mark.parametrize(
    "forge", [unsigned, signed_with_the_public_key, signed_by_another, altered]
)
def test_a_forged_token_is_no_identity(
    provider: IdentityProvider,
    sign_on: SingleSignOn,
    forge: Callable[[IdentityProvider], str],
) -> None:
    """Neither before nor after a real token was seen."""
    for _ in range(2):
        with pytest.raises(Unauthorized) as caught:
            sign_on.authenticate_user(forge(provider))
        assert caught.value.hint
        assert sign_on.authenticate_user(provider.token()) == ANN


@pytest.mark.parametrize(
    "text",
    [
        *("", " ", ".", "..", "tondo_abc", "ä", "\ud800.a.b", "\0"),
        *("a.b.c", "[].[].", f"{part([])}.{part({})}.x", f"{part({'alg': 'ES256'})}.{part({})}.x"),
        f"{part({'alg': 'ES256', 'kid': ['first']})}.{part({})}.x",
        f"{urlsafe_b64encode(b'[' * 30_000).decode()}.e30.x",
    ],
    ids=lambda text: ascii(text[:20]),
)
def test_what_is_no_token_is_no_identity(sign_on: SingleSignOn, text: str) -> None:
    """Garbage, nothing and API keys are refused like any wrong token."""
    with pytest.raises(Unauthorized) as caught:
        sign_on.authenticate_user(text)
    assert caught.value.hint


def test_a_token_expires_also_when_it_is_remembered(
    provider: IdentityProvider, sign_on: SingleSignOn, clock: ManualClock
) -> None:
    """It is checked at each use, with half a minute for clocks that differ."""
    token = provider.token(exp=NOW / SECOND + 60)
    for wait in (0, 89):
        clock.advance(wait * SECOND)
        assert sign_on.authenticate_user(token) == ANN
    clock.advance(SECOND)
    with pytest.raises(Unauthorized, match="expired"):
        sign_on.authenticate_user(token)


def test_a_new_key_is_found_and_an_old_one_forgotten(
    provider: IdentityProvider, sign_on: SingleSignOn, clock: ManualClock
) -> None:
    """Unknown ids are looked up at most every ten seconds, however many there are."""
    old = provider.token()
    assert sign_on.authenticate_user(old) == ANN
    provider.rotate("second")
    asked = len(provider.asked)
    for _ in range(3):
        with pytest.raises(Unauthorized, match="'second'"):
            sign_on.authenticate_user(provider.token("second"))
    assert len(provider.asked) == asked
    clock.advance(10 * SECOND)
    assert sign_on.authenticate_user(provider.token("second")) == ANN
    with pytest.raises(Unauthorized, match="'first'"):
        sign_on.authenticate_user(old)


def test_a_withdrawn_key_is_forgotten_without_a_new_one(
    provider: IdentityProvider, sign_on: SingleSignOn, clock: ManualClock
) -> None:
    """Within ten minutes, also for tokens that were accepted before."""
    token = provider.token()
    assert sign_on.authenticate_user(token) == ANN
    provider.rotate("second")
    clock.advance(10 * MINUTE)
    with pytest.raises(Unauthorized, match="'first'"):
        sign_on.authenticate_user(token)


def test_known_keys_outlast_the_provider(
    provider: IdentityProvider, sign_on: SingleSignOn, clock: ManualClock
) -> None:
    """A provider that fails locks nobody out whose key is known; of others nothing is said."""
    assert sign_on.authenticate_user(provider.token()) == ANN
    provider.metadata = {}
    clock.advance(30 * MINUTE)
    assert sign_on.authenticate_user(provider.token()) == ANN
    clock.advance(MINUTE)
    provider.keys["second"] = provider.keys["first"]
    with pytest.raises(Unavailable):
        sign_on.authenticate_user(provider.token("second"))


def test_a_silent_provider_costs_a_bounded_time(
    provider: IdentityProvider, sign_on: SingleSignOn, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Fifty callers share one request and its timeout: the first wait for it, the rest fail."""
    monkeypatch.setattr(json_requests, "SECONDS", 0.2)
    provider.silent = True
    token = provider.token()

    def failure(_: int) -> TondoError:
        with pytest.raises(Unavailable) as caught:
            sign_on.authenticate_user(token)
        return caught.value

    with ThreadPoolExecutor(8) as pool:
        assert all(error.hint for error in pool.map(failure, range(50)))
    wait_until(lambda: provider.asked, 60, "the request has arrived")
    assert len(provider.asked) == 1


@pytest.mark.parametrize(
    "metadata",
    [
        {"issuer": "https://another.test"},
        {"jwks_uri": "http://provider.test/keys"},
        {"jwks_uri": None},
        {"jwks_uri": "file:///etc/keys"},
    ],
    ids=str,
)
def test_a_provider_that_contradicts_the_settings_is_not_trusted(
    provider: IdentityProvider, sign_on: SingleSignOn, metadata: dict[str, str]
) -> None:
    """Another name, and keys from where somebody could replace them."""
    provider.metadata |= metadata
    with pytest.raises(Unavailable) as caught:
        sign_on.authenticate_user(provider.token())
    assert "sign_on.issuer" in caught.value.hint


def test_one_key_may_have_no_id(provider: IdentityProvider, sign_on: SingleSignOn) -> None:
    """The standard asks for ids only where there are several keys."""
    claims = jwt.decode(provider.token(), options={"verify_signature": False})
    token = jwt.encode(claims, jwt.Key.load(provider.keys["first"], "ES256"), "ES256")
    assert sign_on.authenticate_user(token) == ANN


def test_the_platform_says_what_to_sign_in_to(provider: IdentityProvider) -> None:
    """Only where there is something to sign in to."""
    told = sign_on_info(settings(provider))
    assert told["issuer"] == provider.issuer
    assert told["clientId"] == CLIENT
    assert "openid" in told["scopes"].split()
    with pytest.raises(NotFound, match="single sign-on is not enabled"):
        sign_on_info(load_settings(None, {}).sign_on)


def test_the_doctor_asks_the_provider(
    tondo: Any, provider: IdentityProvider, tondo_home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An operator learns of a wrong setting before anybody signs in."""

    def found() -> list[tuple[str, str]]:
        rows = json.loads(tondo("doctor", "-o", "json").out)
        return [(row["state"], row["hint"]) for row in rows if row["check"] == "single sign on"]

    monkeypatch.setenv("TONDO_SIGN_ON_ISSUER", provider.issuer)
    monkeypatch.setenv("TONDO_SIGN_ON_CLIENT_ID", CLIENT)
    assert found() == [("ok", "")]
    provider.metadata["issuer"] = f"{provider.issuer}/"
    ((state, hint),) = found()
    assert state == "broken"
    assert "sign_on.issuer" in hint


@pytest.mark.usefixtures("tondo")
@pytest.mark.parametrize("overage", [{"_claim_names": {"groups": "src1"}}, {"hasgroups": True}])
def test_groups_left_out_of_a_token_are_reported(
    provider: IdentityProvider,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
    overage: dict[str, Any],
) -> None:
    """Entra omits them for users with too many. Roles that were given by name still work."""
    operator, provider.now = f"{next(iter(overage))}@shop.test", time.time()
    variables = {"ISSUER": provider.issuer, "CLIENT_ID": CLIENT, "OPERATORS": operator}
    for name, value in variables.items():
        monkeypatch.setenv(f"TONDO_SIGN_ON_{name}", value)
    callers = Callers(open_platform())
    assert not callers.authenticate_sign_on(f"Bearer {provider.token()}").roles
    with pytest.raises(Unauthorized, match=r"to ann.* omits the user's groups"):
        callers.authenticate_sign_on(f"Bearer {provider.token(**overage)}")
    assert callers.authenticate_sign_on(f"Bearer {provider.token(email=operator, **overage)}").roles
    assert f"to {operator}: the token omits the user's groups" in caplog.text
