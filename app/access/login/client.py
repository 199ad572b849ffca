"""An OpenID Connect public client for command-line sign-in."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from tondo.app.access.identity_provider import TokenVerifier, fetch_discovery_document
from tondo.app.access.json_requests import JsonReply, request_json
from tondo.app.access.private_urls import is_secure_url
from tondo.app.errors import NotFound, Unavailable
from tondo.features.durations import SECOND
from tondo.features.system.clock import Clock
from tondo.serving.errors import Unauthorized

_SETTINGS_HINT = "Ask an operator to check the platform's single sign-on settings."


@dataclass(frozen=True, slots=True)
class SignOnConfig:
    """The OpenID Connect settings that a platform publishes for signing in."""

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


def fetch_sign_on_config(url: str) -> SignOnConfig:
    """Fetches a platform's sign-on settings. Raises NotFound if it has no single sign-on."""
    hint = "Pass the URL of a running platform, such as https://tondo.example.com."
    status, body = request_json(f"{url}/api/v1/sign-on", hint)
    if status == 404:
        problem = str(body.get("detail") or f"single sign-on is not enabled at {url}")
        raise NotFound(problem, str(body.get("hint") or "Use an API key."))
    values = [body.get(name) for name in ("issuer", "clientId", "scopes")]
    if status != 200 or not all(isinstance(value, str) and value for value in values):
        raise Unavailable(f"{url} did not return valid sign-on settings", hint)
    issuer, client_id, scopes = map(str, values)
    return SignOnConfig(issuer, client_id, scopes, str(body.get("clientSecret") or ""))


class OidcClient:
    """An OpenID Connect client for a platform's identity provider."""

    def __init__(self, config: SignOnConfig, clock: Clock) -> None:
        self._config = config
        self._metadata = fetch_discovery_document(config.issuer)
        self._verifier = TokenVerifier(config.issuer, [config.client_id], clock)

    @property
    def parameters(self) -> dict[str, str]:
        """The client id and scopes to send in an authorization request."""
        supported_scopes = self._metadata.get("scopes_supported")
        scopes = self._config.scopes.split()
        # Some providers reject this scope, and issue refresh tokens without it.
        if isinstance(supported_scopes, list) and "offline_access" not in supported_scopes:
            scopes = [scope for scope in scopes if scope != "offline_access"]
        return {"client_id": self._config.client_id, "scope": " ".join(scopes)}

    def has_endpoint(self, endpoint: str) -> bool:
        """Checks whether the provider offers an endpoint."""
        return bool(self._metadata.get(endpoint))

    def endpoint_url(self, endpoint: str) -> str:
        """Returns an endpoint's URL. Raises Unavailable if it is missing or insecure."""
        url = str(self._metadata.get(endpoint, ""))
        if not is_secure_url(url):
            message = f"the provider {self._config.issuer} does not publish an https {endpoint}"
            raise Unavailable(message, _SETTINGS_HINT)
        return url

    def post(self, endpoint: str, **form: str) -> JsonReply:
        """Posts a form to a provider endpoint, adding the client credentials."""
        client = {"client_id": self._config.client_id}
        if self._config.client_secret:
            client["client_secret"] = self._config.client_secret
        return request_json(self.endpoint_url(endpoint), _SETTINGS_HINT, client | form)

    def extract_tokens(
        self, response: JsonReply, *, nonce: str | None = None, refresh_token: str = ""
    ) -> Tokens:
        """Verifies and returns the tokens in a response. Raises Unauthorized if invalid."""
        status, body = response
        if status != 200 or not isinstance(body.get("id_token"), str):
            raise sign_in_error(body)
        claims = self._verifier.verify(body["id_token"])
        if nonce is not None and claims.get("nonce") != nonce:
            raise Unauthorized("the token belongs to another sign-in attempt", "Try again.")
        return Tokens(
            who=str(claims.get("email") or claims.get("preferred_username") or claims["sub"]),
            token=body["id_token"],
            expires_at=int(claims["exp"] * SECOND),
            refresh_token=str(body.get("refresh_token") or refresh_token),
        )


def sign_in_error(body: Mapping[str, Any]) -> Unauthorized:
    """Builds the error for a rejected sign-in, with the provider's reason."""
    reason = body.get("error_description") or body.get("error") or "no token was returned"
    return Unauthorized(
        f"sign-in failed at the identity provider: {str(reason)[:500]}", _SETTINGS_HINT
    )
