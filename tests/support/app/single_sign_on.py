"""Settings for single sign-on."""

from __future__ import annotations

from tests.servers.identity_provider import CLIENT, IdentityProvider
from tondo.app.installation.settings import SignOnSettings, load_settings


def settings(provider: IdentityProvider, **changes: str) -> SignOnSettings:
    """The settings for a provider."""
    variables = {"issuer": provider.issuer, "client_id": CLIENT} | changes
    given = {f"TONDO_SIGN_ON_{name.upper()}": value for name, value in variables.items()}
    return load_settings(None, given).sign_on
