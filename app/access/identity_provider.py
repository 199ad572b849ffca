"""OpenID Connect discovery, signing keys and ID token verification."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import lru_cache
from threading import Lock
from typing import Any

import jwt
from jwt import PyJWK, PyJWKSet, PyJWTError

from tondo.app.access.json_requests import request_json
from tondo.app.access.private_urls import is_secure_url
from tondo.app.errors import Unavailable
from tondo.features.durations import MINUTE, SECOND
from tondo.features.system.clock import Clock
from tondo.serving.errors import Unauthorized

SIGNING_ALGORITHMS = (
    "RS256",
    "RS384",
    "RS512",
    "PS256",
    "PS384",
    "PS512",
    "ES256",
    "ES384",
    "ES512",
)
"""The accepted signing algorithms. All are asymmetric, so only the provider can sign."""
_MIN_REFRESH_INTERVAL = 10 * SECOND
_KEY_TTL = 10 * MINUTE
_LEEWAY_SECONDS = 30
_TOKEN_CACHE_SIZE = 4_096
_LOGIN_HINT = "Sign in again: tondo login URL"


def fetch_discovery_document(issuer: str) -> Mapping[str, Any]:
    """Fetches the OpenID Connect discovery document. Raises Unavailable on failure."""
    document = _get_json(f"{issuer.rstrip('/')}/.well-known/openid-configuration")
    if document.get("issuer") != issuer:
        raise Unavailable(
            f"the provider at {issuer} reports its issuer as {document.get('issuer')!r}",
            "If this is the right provider, set sign_on.issuer to exactly that value.",
        )
    return document


class SigningKeyCache:
    """A cache of an identity provider's public keys.

    The keys are refreshed every ten minutes. An unknown key id triggers a refresh at most every ten
    seconds. Cached keys remain valid while the provider is unreachable.
    """

    def __init__(self, issuer: str, clock: Clock) -> None:
        self._issuer = issuer
        self._clock = clock
        self._refresh_lock = Lock()
        self._keys: Mapping[str | None, PyJWK] = {}
        self._refreshed_at: int | None = None
        self._refresh_error: Unavailable | None = None

    def get(self, name: str | None) -> PyJWK | None:
        """Returns the key with this id, or None. Raises Unavailable if the lookup fails."""
        is_cached = name in self._keys
        # Callers whose key is already cached don't wait for another thread's refresh.
        if self._needs_refresh(name) and self._refresh_lock.acquire(blocking=not is_cached):
            try:
                if self._needs_refresh(name):
                    self._refresh()
            finally:
                self._refresh_lock.release()
        key = self._keys.get(name)
        if key is None and self._refresh_error is not None:
            raise Unavailable(*self._refresh_error.args)
        return key

    def _needs_refresh(self, key_id: str | None) -> bool:
        if self._refreshed_at is None:
            return True
        refresh_interval = _KEY_TTL if key_id in self._keys else _MIN_REFRESH_INTERVAL
        return not 0 <= self._clock.now() - self._refreshed_at < refresh_interval

    def _refresh(self) -> None:
        try:
            self._keys, self._refresh_error = fetch_signing_keys(self._issuer), None
        except Unavailable as error:
            self._refresh_error = error
        self._refreshed_at = self._clock.now()


def fetch_signing_keys(issuer: str) -> Mapping[str | None, PyJWK]:
    """Fetches a provider's signing keys, indexed by key id. Raises Unavailable on failure."""
    url = str(fetch_discovery_document(issuer).get("jwks_uri"))
    try:
        keys = [
            key
            for key in PyJWKSet.from_dict(dict(_get_json(url))).keys
            if key.algorithm_name in SIGNING_ALGORITHMS and key.public_key_use in ("sig", None)
        ]
    except PyJWTError as error:
        raise Unavailable(f"{url} has no usable signing keys: {error}", _ISSUER_HINT) from None
    # A provider with one key may omit the key id.
    return {key.key_id: key for key in keys} | ({None: keys[0]} if len(keys) == 1 else {})


def _get_json(url: str) -> Mapping[str, Any]:
    if not is_secure_url(url):
        raise Unavailable(f"identity provider URL {url} must use https", _ISSUER_HINT)
    status, body = request_json(url, _ISSUER_HINT)
    if status != 200:
        raise Unavailable(f"{url} returned HTTP {status}", _ISSUER_HINT)
    return body


_ISSUER_HINT = "Check that sign_on.issuer is correct and that the identity provider is reachable."


class TokenVerifier:
    """Verifies an identity provider's tokens against a list of accepted audiences.

    A verified signature is cached for as long as the provider publishes the key.
    """

    def __init__(self, issuer: str, audiences: Sequence[str], clock: Clock) -> None:
        self._issuer = issuer
        self._audiences = list(audiences)
        self._clock = clock
        self._keys = SigningKeyCache(issuer, clock)
        self._decode_cached = lru_cache(_TOKEN_CACHE_SIZE)(self._decode_token)

    def verify(self, token: str) -> Mapping[str, Any]:
        """Verifies a token and returns its claims.

        Raises Unauthorized if it is invalid, and Unavailable if the keys cannot be fetched.
        """
        key_id = _read_key_id(token)
        key = self._keys.get(key_id)
        if key is None:
            raise Unauthorized(f"the token was signed with unknown key {key_id!r}", _LOGIN_HINT)
        claims = self._decode_cached(token, key)
        self._check_validity_period(claims)
        return claims

    def _decode_token(self, token: str, key: PyJWK) -> Mapping[str, Any]:
        try:
            return jwt.decode(
                token,
                key,
                algorithms=SIGNING_ALGORITHMS,
                audience=self._audiences,
                issuer=self._issuer,
                options={
                    "require": ["aud", "exp", "iss", "sub"],
                    "verify_exp": False,  # the times are checked at each use, by the Clock
                    "verify_iat": False,
                    "verify_nbf": False,
                },
            )
        except (PyJWTError, ValueError, RecursionError) as error:
            raise Unauthorized(f"the token is not valid: {error}", _LOGIN_HINT) from None

    def _check_validity_period(self, claims: Mapping[str, Any]) -> None:
        now = self._clock.now() / SECOND
        not_before, expires_at = claims.get("nbf", now), claims["exp"]
        if not (isinstance(not_before, int | float) and isinstance(expires_at, int | float)):
            raise Unauthorized("the token's nbf and exp claims must be numeric", _LOGIN_HINT)
        # The comparisons are negated so that NaN is rejected.
        if not now < expires_at + _LEEWAY_SECONDS:
            raise Unauthorized("the token has expired", _LOGIN_HINT)
        if not now >= not_before - _LEEWAY_SECONDS:
            raise Unauthorized("the token is not valid yet", "Check this machine's clock.")


def _read_key_id(token: str) -> str | None:
    try:
        key_id = jwt.get_unverified_header(token).get("kid")
    except PyJWTError, ValueError, RecursionError:
        raise Unauthorized(
            "the token is neither a valid API key nor a single sign-on token",
            "Send an API key, or sign in: tondo login URL",
        ) from None
    return None if key_id is None else str(key_id)
