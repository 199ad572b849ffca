"""Authentication with AWS, Azure and Google Cloud.

Credentials are discovered by each cloud's SDK, which is imported only when needed.
"""

from __future__ import annotations

import asyncio
import logging
import os
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from datetime import UTC
from typing import Any
from urllib.parse import urlsplit

import orjson

from tondo.genai_gateway.clock import MINUTE, SECOND, Clock
from tondo.genai_gateway.config import ProviderConfig
from tondo.genai_gateway.errors import ConfigurationError, UpstreamFailed
from tondo.genai_gateway.upstreams.credentials import Authentication, Secret

# Azure's library returns its cached token until five minutes before that token expires.
_RENEWAL_MARGIN = 4 * MINUTE
_MIN_VALIDITY = 10 * SECOND
_NEVER_EXPIRES = 2**63
_BEDROCK_HOST = re.compile(r"(?:^|\.)(bedrock-[a-z-]+)\.([a-z0-9-]+)\.")
_FOUNDRY_DOMAIN = ".services.ai.azure.com"
_GOOGLE_SCOPES = ["https://www.googleapis.com/auth/cloud-platform"]

_log = logging.getLogger("tondo.llm")


def create_authentication(
    provider: ProviderConfig, secret: Secret, clock: Clock
) -> Authentication | None:
    """Returns a provider's cloud authentication, or None if it uses a plain API key header.

    Raises ConfigurationError for invalid settings, or ImportError if the cloud SDK is missing.
    """
    if provider.auth == "google":
        return TokenAuthentication(_google_token_fetcher(secret), clock)
    if provider.auth == "aws" and secret.value:
        key = AccessToken({"authorization": f"Bearer {secret.value}"}, _NEVER_EXPIRES)
        return TokenAuthentication(lambda: key, clock)
    if provider.auth == "aws":
        return _SigV4Authentication(provider.base_url)
    if provider.auth == "azure" and not secret.value:
        return TokenAuthentication(_entra_token_fetcher(provider.base_url), clock)
    return None


@dataclass(frozen=True, slots=True)
class AccessToken:
    """Authentication headers and their expiry time, in microseconds since the Unix epoch."""

    headers: Mapping[str, str] = field(repr=False)
    expires: int


class TokenAuthentication(Authentication):
    """Authenticates requests with access tokens obtained from ``fetch``.

    Tokens are refreshed in a background thread shortly before they expire.
    """

    def __init__(self, fetch: Callable[[], AccessToken], clock: Clock) -> None:
        self._fetch = fetch
        self._clock = clock
        self._token = AccessToken({}, 0)
        self._renewal_task: asyncio.Task[UpstreamFailed | None] | None = None

    async def headers(self, url: str, body: bytes) -> Mapping[str, str]:
        if self._expires_within(_RENEWAL_MARGIN) and self._renewal_task is None:
            self._renewal_task = asyncio.create_task(self._renew())
        if self._expires_within(_MIN_VALIDITY) and self._renewal_task is not None:
            # Other requests wait for this renewal, so it must survive a client disconnect.
            failure = await asyncio.shield(self._renewal_task)
            if failure is not None:
                raise failure
        return self._token.headers

    def redact(self, text: str) -> str:
        token = self._token.headers.get("authorization", "").removeprefix("Bearer ")
        return Secret(token).redact(text)

    def _expires_within(self, margin: int) -> bool:
        return self._token.expires - self._clock.now() < margin

    async def _renew(self) -> UpstreamFailed | None:
        """Fetches a token. Errors are returned, not raised, as the task may not be awaited."""
        try:
            self._token = await asyncio.to_thread(self._fetch)
        except Exception as error:
            return _credentials_error(error)
        finally:
            self._renewal_task = None
        return None


def _credentials_error(cause: Exception) -> UpstreamFailed:
    """Logs the cause for the operator and returns a generic error for the client."""
    _log.error("cannot obtain provider credentials: %s: %s", type(cause).__name__, cause)
    return UpstreamFailed(
        "the gateway has no valid credentials for the upstream",
        "Ask the operator to check the gateway's log.",
        retryable=False,
    )


def _google_token_fetcher(key: Secret) -> Callable[[], AccessToken]:
    """Returns a function that fetches Vertex AI access tokens with a service account key.

    Without a key, Google's library looks for credentials in ``GOOGLE_APPLICATION_CREDENTIALS``, in
    gcloud's files, and on the machine's metadata server.
    """
    import google.auth
    from google.auth.transport.requests import Request
    from google.oauth2 import service_account

    credentials: Any = None
    if key.value:
        credentials_class: Any = service_account.Credentials
        try:
            data = orjson.loads(key.value)
            credentials = credentials_class.from_service_account_info(data, scopes=_GOOGLE_SCOPES)
        except ValueError, AttributeError:
            raise ConfigurationError(
                "the secret of a provider with auth: google is not the key of a service account",
                "Point secret to the account's JSON key file, or remove auth to use an API key.",
            ) from None

    def fetch() -> AccessToken:
        nonlocal credentials
        if credentials is None:
            credentials, _ = google.auth.default(_GOOGLE_SCOPES)
        credentials.refresh(Request())
        headers: dict[str, str] = {}
        credentials.apply(headers)
        # Google's library returns a naive datetime in UTC.
        expires_at = credentials.expiry.replace(tzinfo=UTC).timestamp()
        return AccessToken(headers, int(expires_at * SECOND))

    return fetch


def _entra_token_fetcher(base_url: str) -> Callable[[], AccessToken]:
    """Returns a function that fetches Entra ID access tokens.

    Uses workload identity if ``AZURE_FEDERATED_TOKEN_FILE`` is set, client credentials from the
    environment if ``AZURE_TENANT_ID`` is set, and managed identity otherwise.
    """
    from azure import identity

    host = urlsplit(base_url).hostname or ""
    # Azure Government and Azure China use separate domains.
    tld = host.rpartition(".")[2]
    scope = f"https://cognitiveservices.azure.{tld if tld in ('us', 'cn') else 'com'}/.default"
    if host.endswith(_FOUNDRY_DOMAIN):
        scope = "https://ai.azure.com/.default"
    # The operator configured the authority, so skip validating it with Microsoft.
    options: dict[str, Any] = {"disable_instance_discovery": True}
    credential: Any
    if os.environ.get("AZURE_FEDERATED_TOKEN_FILE"):
        credential = identity.WorkloadIdentityCredential(**options)
    elif os.environ.get("AZURE_TENANT_ID"):
        credential = identity.EnvironmentCredential(**options)
    else:
        credential = identity.ManagedIdentityCredential(client_id=os.environ.get("AZURE_CLIENT_ID"))

    def fetch() -> AccessToken:
        token = credential.get_token(scope)
        return AccessToken({"authorization": f"Bearer {token.token}"}, token.expires_on * SECOND)

    return fetch


class _SigV4Authentication(Authentication):
    """Signs Amazon Bedrock requests with SigV4.

    botocore loads and refreshes the credentials, from environment variables, a profile or an IAM
    role. Raises ConfigurationError if the region cannot be determined.
    """

    def __init__(self, base_url: str) -> None:
        from botocore.session import Session

        self._service, self._region = _bedrock_service_and_region(urlsplit(base_url).hostname or "")
        self._session = Session()
        self._token = Secret()

    async def headers(self, url: str, body: bytes) -> Mapping[str, str]:
        from botocore.auth import SigV4Auth
        from botocore.awsrequest import AWSRequest

        try:
            # Use a thread, because refreshing expired role credentials blocks.
            credentials = await asyncio.to_thread(self._load_credentials)
        except Exception as error:
            raise _credentials_error(error) from None
        self._token = Secret(credentials.token or "")
        request = AWSRequest("POST", url, data=body)
        SigV4Auth(credentials, self._service, self._region).add_auth(request)
        return dict(request.headers.items())

    def redact(self, text: str) -> str:
        # AWS echoes the session token in signature mismatch errors.
        return self._token.redact(text)

    def _load_credentials(self) -> Any:
        from botocore.exceptions import NoCredentialsError

        credentials = self._session.get_credentials()
        if credentials is None:
            raise NoCredentialsError
        return credentials.get_frozen_credentials()


def _bedrock_service_and_region(host: str) -> tuple[str, str]:
    """Returns the SigV4 service name and region for a Bedrock host."""
    match = _BEDROCK_HOST.search(host)
    if match:
        service, region = match.groups()
        return "bedrock" if service.startswith("bedrock-runtime") else service, region
    region = os.environ.get("AWS_REGION") or os.environ.get("AWS_DEFAULT_REGION") or ""
    if region:
        return "bedrock", region
    raise ConfigurationError(
        f"the AWS region of {host} is unknown",
        "Set AWS_REGION, or use a hostname such as bedrock-runtime.us-east-1.amazonaws.com.",
    )
