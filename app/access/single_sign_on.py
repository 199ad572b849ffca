"""Authenticates users with tokens from the configured OpenID Connect provider."""

from __future__ import annotations

import functools
import logging
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Protocol

from tondo.app.access.identity_provider import TokenVerifier
from tondo.app.access.results import SignOnInfo
from tondo.app.errors import NotFound
from tondo.features.system.clock import Clock
from tondo.serving.errors import Unauthorized

_MAX_NAME_LENGTH = 256
_MISSING_GROUPS_HINT = (
    "Configure the provider to send only the groups that are assigned to this application "
    "(Entra sends at most 200), or add the user to the project by name."
)


class IdentityProviderConfig(Protocol):
    """Identity provider settings. See ``docs/reference/settings.md``."""

    issuer: str
    client_id: str
    public_client_secret: str
    audiences: str
    name_claim: str
    groups_claim: str
    scopes: str


@dataclass(frozen=True, slots=True)
class SignedInUser:
    """An authenticated user and their group memberships.

    ``has_unlisted_groups`` is true if the identity provider omitted the groups from the token.
    """

    name: str
    groups: tuple[str, ...]
    has_unlisted_groups: bool = False


class SingleSignOn:
    """Authenticates users by verifying an identity provider's ID tokens."""

    def __init__(self, settings: IdentityProviderConfig, clock: Clock) -> None:
        extra_audiences = (audience.strip() for audience in settings.audiences.split(","))
        audiences = [settings.client_id, *filter(None, extra_audiences)]
        self._settings = settings
        self._token_verifier = TokenVerifier(settings.issuer, audiences, clock)

    def authenticate_user(self, token: str) -> SignedInUser:
        """Verifies a token and returns its user.

        Raises Unauthorized if the token is invalid, and Unavailable if the signing key is not
        cached and the provider is unreachable.
        """
        claims = self._token_verifier.verify(token)
        return SignedInUser(
            self._extract_user_name(claims),
            self._extract_groups(claims),
            self._omits_groups(claims),
        )

    def _extract_user_name(self, claims: Mapping[str, Any]) -> str:
        is_verified = claims.get("email_verified") is True
        claim = self._settings.name_claim or ("email" if is_verified else "sub")
        if claim == "email" and not is_verified:
            raise Unauthorized(
                "the provider has not verified the e-mail address in the token",
                "Verify the address with the provider, or set sign_on.name_claim to another claim.",
            )
        if not _is_valid_name(claims.get(claim)):
            raise Unauthorized(
                f"token claim {claim!r} does not contain a valid user name",
                "Add the claim at the provider, or set sign_on.name_claim to another claim.",
            )
        return str(claims[claim])

    def _extract_groups(self, claims: Mapping[str, Any]) -> tuple[str, ...]:
        claim = self._settings.groups_claim
        value = claims.get(claim) or []
        groups = [value] if isinstance(value, str) else value
        if not (isinstance(groups, list) and all(map(_is_valid_name, groups))):
            raise Unauthorized(
                f"token claim {claim!r} must be a list of groups",
                "Set sign_on.groups_claim to the claim that lists the user's groups.",
            )
        return tuple(groups)

    def _omits_groups(self, claims: Mapping[str, Any]) -> bool:
        """Checks whether the groups claim was omitted, as Entra does for users in many groups."""
        claim, distributed_claims = self._settings.groups_claim, claims.get("_claim_names")
        is_distributed = isinstance(distributed_claims, Mapping) and claim in distributed_claims
        has_overage_flag = claim == "groups" and claims.get("hasgroups") in (True, "true")
        return not claims.get(claim) and (is_distributed or has_overage_flag)


def report_missing_groups(name: str, *, has_roles: bool) -> None:
    """Handles a token that omits the user's groups.

    Logs a warning once if the user has directly assigned roles. Otherwise raises Unauthorized.
    """
    message = f"cannot grant group roles to {name}: the token omits the user's groups"
    if not has_roles:
        raise Unauthorized(message, _MISSING_GROUPS_HINT)
    _warn_once(f"{message}. {_MISSING_GROUPS_HINT}")


@functools.lru_cache(maxsize=1_024)
def _warn_once(message: str) -> None:
    logging.getLogger("tondo.sign_on").warning(message)


def sign_on_info(settings: IdentityProviderConfig) -> SignOnInfo:
    """Returns the settings for ``tondo login``. Raises NotFound if no provider is configured."""
    if not settings.issuer:
        raise NotFound(
            "single sign-on is not enabled on this platform",
            "Use an API key. An operator can set sign_on.issuer to enable single sign-on.",
        )
    info: SignOnInfo = {
        "issuer": settings.issuer,
        "clientId": settings.client_id,
        "scopes": settings.scopes,
    }
    if settings.public_client_secret:
        info["clientSecret"] = settings.public_client_secret
    return info


def _is_valid_name(value: Any) -> bool:
    """Checks whether a value is safe to use in member lists and log lines."""
    return isinstance(value, str) and 0 < len(value) <= _MAX_NAME_LENGTH and value.isprintable()
