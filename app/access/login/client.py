"""A public client of an OpenID Connect provider, as which people sign in."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from tondo.app.access.identity_provider import TokenCheck, discover
from tondo.app.access.json_requests import Answer, ask
from tondo.app.access.private_urls import is_private
from tondo.app.errors import NotFound, Unavailable
from tondo.features.durations import SECOND
from tondo.features.system.clock import Clock
from tondo.serving.errors import Unauthorized

_HINT = "Ask an operator to check the platform's settings for single sign-on."


@dataclass(frozen=True, slots=True)
class Offer:
    """What a platform asks people to sign in to."""

    issuer: str
    client_id: str
    scopes: str
    client_secret: str = ""


@dataclass(frozen=True, slots=True)
class Tokens:
    """The tokens of a signed-in user; ``expires_at`` is in UTC µs."""

    who: str
    token: str
    expires_at: int
    refresh_token: str


def offer_of(url: str) -> Offer:
    """How to sign in to a platform. Raises NotFound if it has no single sign-on."""
    hint = "Give the address of a running platform, such as https://tondo.example.com."
    status, body = ask(f"{url}/api/v1/sign-on", hint)
    if status == 404:
        problem = str(body.get("detail") or f"{url} has no single sign-on")
        raise NotFound(problem, str(body.get("hint") or "Use an API key."))
    values = [body.get(name) for name in ("issuer", "clientId", "scopes")]
    if status != 200 or not all(isinstance(value, str) and value for value in values):
        raise Unavailable(f"{url} does not say how to sign in", hint)
    issuer, client_id, scopes = map(str, values)
    return Offer(issuer, client_id, scopes, str(body.get("clientSecret") or ""))


class Client:
    """Speaks with the provider of an offer."""

    def __init__(self, offer: Offer, clock: Clock) -> None:
        self._offer = offer
        self._about = discover(offer.issuer)
        self._check = TokenCheck(offer.issuer, [offer.client_id], clock)

    @property
    def parameters(self) -> dict[str, str]:
        """The parameters by which the provider knows the client and what it asks for."""
        supported = self._about.get("scopes_supported")
        scopes = self._offer.scopes.split()
        # Some providers refuse this scope, and give refresh tokens without it.
        if isinstance(supported, list) and "offline_access" not in supported:
            scopes = [scope for scope in scopes if scope != "offline_access"]
        return {"client_id": self._offer.client_id, "scope": " ".join(scopes)}

    def has(self, endpoint: str) -> bool:
        """Whether the provider has that endpoint."""
        return bool(self._about.get(endpoint))

    def address(self, endpoint: str) -> str:
        """Where an endpoint is. Raises Unavailable if it is missing or not safe to use."""
        url = str(self._about.get(endpoint, ""))
        if not is_private(url):
            what = f"the provider {self._offer.issuer} has no {endpoint} at an https address"
            raise Unavailable(what, _HINT)
        return url

    def post(self, endpoint: str, **form: str) -> Answer:
        """Sends a form to an endpoint."""
        client = {"client_id": self._offer.client_id}
        if self._offer.client_secret:
            client["client_secret"] = self._offer.client_secret
        return ask(self.address(endpoint), _HINT, client | form)

    def tokens(
        self, answer: Answer, *, nonce: str | None = None, refresh_token: str = ""
    ) -> Tokens:
        """The tokens in an answer, checked. Raises Unauthorized if it has no valid ones."""
        status, body = answer
        if status != 200 or not isinstance(body.get("id_token"), str):
            raise refusal(body)
        claims = self._check.claims(body["id_token"])
        if nonce is not None and claims.get("nonce") != nonce:
            raise Unauthorized("the token belongs to another sign-in", "Try again.")
        return Tokens(
            who=str(claims.get("email") or claims.get("preferred_username") or claims["sub"]),
            token=body["id_token"],
            expires_at=int(claims["exp"] * SECOND),
            refresh_token=str(body.get("refresh_token") or refresh_token),
        )


def refusal(body: Mapping[str, Any]) -> Unauthorized:
    """The error for a refusal, in the provider's words."""
    reason = body.get("error_description") or body.get("error") or "it sent no token"
    return Unauthorized(f"the provider did not sign you in: {str(reason)[:500]}", _HINT)
