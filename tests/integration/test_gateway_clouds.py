"""Providers at AWS, Azure and Google Cloud, as servers that check keys, tokens and signatures.

No test may look for credentials elsewhere: the variables of the clouds' libraries name local
servers and empty folders.
"""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
from base64 import b64encode
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlsplit

import anthropic
import jwt
import openai
import orjson
import pytest
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from tests.support.genai_gateway.aws_frames import frame, send_frames
from tests.support.genai_gateway.gateway_exchange import certified, exchange, exchanged, said
from tests.support.genai_gateway.gateway_world import (
    Answering,
    Got,
    Received,
    Wire,
    chat,
    chat_completion,
    message_events,
    model_server,
    one_server,
    open_test_gateway,
    run,
)
from tests.support.training.model_doubles import say_hello
from tondo.genai_gateway.conversation import Json
from tondo.genai_gateway.errors import ConfigurationError

CHAT, MESSAGES = "chat/completions", "messages"
NOWHERE = "127.0.0.1:1"
TURN = {"model": "m", "max_tokens": 9, "messages": [{"role": "user", "content": "Hi"}]}
WHOLE = {
    "id": "msg_1",
    "type": "message",
    "role": "assistant",
    "model": "served-claude",
    "content": [{"type": "text", "text": "Hello"}],
    "stop_reason": "end_turn",
    "stop_sequence": None,
    "usage": {"input_tokens": 7, "output_tokens": 3},
}


@pytest.fixture(autouse=True)
def nowhere_else(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """The libraries find no credentials but those of the test, and no metadata server.

    Providers that want a key of their own have it in ``PROVIDER_KEY``.
    """
    for name in list(os.environ):
        if name.startswith(("AWS_", "AZURE_", "GOOGLE_", "IDENTITY_", "MSI_")):
            monkeypatch.delenv(name)
    for name in ("AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE", "CLOUDSDK_CONFIG"):
        monkeypatch.setenv(name, str(tmp_path / "none"))
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    monkeypatch.setenv("GCE_METADATA_HOST", NOWHERE)
    monkeypatch.setenv("GCE_METADATA_IP", NOWHERE)
    monkeypatch.setenv("PROVIDER_KEY", "the-key")


def asked(answer: Any, path: str, body: Any, **provider: Any) -> tuple[Got, list[Received]]:
    """The gateway's answer to one request, and what the model server received.

    ``base_url`` is the path below the server's address.
    """
    given = {"schema": provider.pop("schema", "openai"), "below": provider.pop("base_url", "")}
    (got,), requests = exchange(answer, path, body, provider=provider, **given)
    return got, requests


def sent_by[T](client: Callable[[str], T], answer: Answering) -> tuple[T, Received]:
    """What a provider's own client makes of an answer, and the request that it sends."""

    async def work() -> tuple[T, Received]:
        async with model_server(answer) as server:
            result = await asyncio.to_thread(client, server.url)
            return result, server.requests[0]

    return run(work())


# AWS


KEYS = {"AKIAFIRST": "first-secret", "AKIASECOND": "second-secret"}


def is_signed(received: Received, region: str = "eu-central-1") -> bool:
    """Whether the signature is that of the request as it arrived."""
    given = received.headers["authorization"].removeprefix("AWS4-HMAC-SHA256 ").split(", ")
    fields = dict(field.split("=", 1) for field in given)
    key, *scope = fields["Credential"].split("/")
    names = fields["SignedHeaders"].split(";")
    signed = {name: received.headers[name] for name in names}
    url = f"http://{received.headers['host']}{received.path}"
    request = AWSRequest("POST", url, signed, received.body)
    request.context["timestamp"] = signed["x-amz-date"]
    judge = SigV4Auth(Credentials(key, KEYS[key]), "bedrock", region)
    wanted = judge.signature(
        judge.string_to_sign(request, judge.canonical_request(request)), request
    )
    return scope[1:] == [region, "bedrock", "aws4_request"] and fields["Signature"] == wanted


def test_requests_to_bedrock_are_signed(monkeypatch: pytest.MonkeyPatch) -> None:
    """The signature covers the path and the body as they are sent, and the session's token."""
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "AKIAFIRST")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "first-secret")
    monkeypatch.setenv("AWS_SESSION_TOKEN", "the-session")
    monkeypatch.setenv("AWS_REGION", "eu-central-1")

    async def answer(received: Received, wire: Wire) -> None:
        said = received.headers["x-amz-security-token"]
        if is_signed(received):
            await wire.whole(WHOLE)
        else:
            await wire.whole({"message": f"wrong signature: {said}"}, status=403)

    model = "arn:aws:bedrock:eu-central-1:1:inference-profile/eu.anthropic.claude-v1:0"
    for path in ("/anthropic", "/model"):
        given: Any = {"schema": "anthropic", "below": path, "provider": {"auth": "aws"}}
        targets = [{"provider": "server", "model": model}]
        (got,), _ = exchange(answer, MESSAGES, TURN, targets=targets, **given)
        assert got.json()["content"] == WHOLE["content"], got.body
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "another-secret")
    got, _ = asked(answer, MESSAGES, TURN, schema="anthropic", base_url="/anthropic", auth="aws")
    assert got.status == 502
    assert b"wrong signature: [secret]" in got.body
    assert b"the-session" not in got.body


@pytest.mark.thorough
def test_the_keys_of_a_role_are_renewed(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keys that are about to expire are replaced before the next request is signed."""
    monkeypatch.setenv("AWS_REGION", "eu-central-1")
    keys = iter(KEYS.items())

    async def issue(_: Received, wire: Wire) -> None:
        key, secret = next(keys)
        issued = {"AccessKeyId": key, "SecretAccessKey": secret, "Token": f"{key}-session"}
        expires = datetime.now(UTC) + timedelta(minutes=5)
        await wire.whole({**issued, "Expiration": expires.strftime("%Y-%m-%dT%H:%M:%SZ")})

    async def answer(received: Received, wire: Wire) -> None:
        await wire.whole(chat_completion("Hello"), status=200 if is_signed(received) else 403)

    async def work() -> list[str]:
        async with model_server(issue) as issuer:
            monkeypatch.setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", f"{issuer.url}/keys")
            got, asked = await exchanged(answer, CHAT, chat(), chat(), provider={"auth": "aws"})
            assert [each.status for each in got] == [200, 200]
            return [one.headers["x-amz-security-token"] for one in asked]

    assert run(work())[-1] == "AKIASECOND-session"


SECRET = {"auth": "aws", "secret": "env:PROVIDER_KEY"}
BEDROCK: Any = {"schema": "anthropic", "base_url": "/model", **SECRET}


def framed(event: bytes) -> bytes:
    """A server-sent event of Anthropic's as Bedrock sends it."""
    data = event.split(b"data: ")[1].strip()
    headers = {":message-type": "event", ":event-type": "chunk"}
    return frame(headers, orjson.dumps({"bytes": b64encode(data).decode()}))


async def claude_on_bedrock(received: Received, wire: Wire) -> None:
    """Answers InvokeModel for Claude."""
    if received.path.endswith("-stream"):
        await send_frames(wire, [framed(event) for event in message_events(["Hel", "lo"])])
    else:
        await wire.whole(WHOLE)


@pytest.mark.sampled
@pytest.mark.parametrize("stream", [False, True])
def test_claude_is_invoked_as_by_its_own_client(stream: bool) -> None:
    """Path and body are those of Anthropic's client for Bedrock, which also reads the answers."""
    model = "eu.anthropic.claude-opus-4-6-v1:0"
    betas = {"anthropic-beta": "one,two"}

    def by_sdk(url: str) -> str:
        client = anthropic.AnthropicBedrock(api_key="the-key", aws_region="eu", base_url=url)
        turn: Any = {**TURN, "model": model, "extra_headers": betas}
        if not stream:
            return client.messages.create(**turn).content[0].text  # type: ignore[union-attr]
        with client.messages.stream(**turn) as answer:
            return answer.get_final_text()

    text, theirs = sent_by(by_sdk, claude_on_bedrock)
    given: Any = {"schema": "anthropic", "below": "/model", "provider": SECRET, "headers": betas}
    targets, body = [{"provider": "server", "model": model}], {**TURN, "stream": stream}
    (got,), (ours,) = exchange(claude_on_bedrock, MESSAGES, body, targets=targets, **given)
    assert text == "Hello"
    assert got.status == 200, got.body
    if stream:
        assert got.body == b"".join(message_events(["Hel", "lo"]))
    else:
        assert got.json() == WHOLE
    assert ours.path == theirs.path.replace(":", "%3A")
    assert ours.json() == {**theirs.json(), "anthropic_version": "bedrock-2023-05-31"}
    assert ours.headers["authorization"] == theirs.headers["authorization"] == "Bearer the-key"


@pytest.mark.parametrize(
    ("name", "kind"),
    [("throttlingException", "rate_limit_error"), ("modelStreamErrorException", "api_error")],
)
def test_an_exception_in_a_stream_is_an_error(name: str, kind: str) -> None:
    """The client reads what was said before, and then an error of its own schema."""

    async def answer(_: Received, wire: Wire) -> None:
        said = [framed(event) for event in message_events(["Hel"], stop=None)]
        headers = {":message-type": "exception", ":exception-type": name}
        await send_frames(wire, [*said, frame(headers, b'{"message":"not now"}')])

    got, _ = asked(answer, MESSAGES, {**TURN, "stream": True}, **BEDROCK)
    assert b'"text":"Hel"' in got.body
    (last, problem) = got.events()[-1]
    assert (last, problem["error"]["type"]) == ("error", kind)
    assert "not now" in problem["error"]["message"]


def test_a_damaged_stream_is_an_error() -> None:
    """A frame whose checksum is wrong is not read."""

    async def answer(_: Received, wire: Wire) -> None:
        first, *rest = [framed(event) for event in message_events(["Hello"])]
        await send_frames(wire, [first, *(each[:-1] + b"?" for each in rest)])

    got, _ = asked(answer, MESSAGES, {**TURN, "stream": True}, **BEDROCK)
    assert got.status == 502
    assert "event stream is damaged" in got.json()["error"]["message"]


def test_bedrock_counts_tokens() -> None:
    """The count is that of the provider, which gets a complete request for it."""
    turn = {name: value for name, value in TURN.items() if name != "max_tokens"}
    got, (received,) = asked({"inputTokens": 42}, f"{MESSAGES}/count_tokens", turn, **BEDROCK)
    assert got.json() == {"input_tokens": 42}
    assert received.path == "/model/upstream-model/count-tokens"


# Azure


def test_azure_is_asked_as_by_its_own_client() -> None:
    """Addresses with deployments and a version of the API, and the key in the header for it."""
    version = "2024-10-21"

    def by_sdk(url: str) -> None:
        client = openai.AzureOpenAI(azure_endpoint=url, api_version=version, api_key="the-key")
        client.chat.completions.create(model="my gpt", messages=[{"role": "user", "content": "Hi"}])

    _, theirs = sent_by(by_sdk, say_hello)
    azure = {"auth": "azure", "secret": "env:PROVIDER_KEY", "api_version": version}
    given: Any = {"below": "/openai", "provider": azure}
    targets = [{"provider": "server", "model": "my gpt"}]
    (got,), (ours,) = exchange(say_hello, CHAT, chat(), targets=targets, **given)
    assert got.status == 200
    assert (
        ours.path
        == theirs.path
        == f"/openai/deployments/my%20gpt/chat/completions?api-version={version}"
    )
    assert ours.headers["api-key"] == theirs.headers["api-key"] == "the-key"
    assert "authorization" not in ours.headers
    assert ours.json() == theirs.json()


def test_azure_gives_tokens_to_a_managed_identity(monkeypatch: pytest.MonkeyPatch) -> None:
    """The token of the platform's own endpoint, for the service that has the models."""

    async def issue(received: Received, wire: Wire) -> None:
        assert received.headers["x-identity-header"] == "proof"
        wanted = parse_qs(urlsplit(received.path).query)["resource"]
        assert wanted == ["https://cognitiveservices.azure.com"]
        expires = int(datetime.now(UTC).timestamp()) + 3_600
        token = {"access_token": "entra", "expires_on": str(expires), "token_type": "Bearer"}
        await wire.whole({**token, "resource": wanted[0]})

    async def work() -> tuple[list[Got], Received, int]:
        async with model_server(issue) as issuer:
            monkeypatch.setenv("IDENTITY_ENDPOINT", f"{issuer.url}/msi/token")
            monkeypatch.setenv("IDENTITY_HEADER", "proof")
            given: Any = {"below": "/openai/v1", "provider": {"auth": "azure"}}
            got, received = await exchanged(say_hello, CHAT, chat(), chat(), **given)
            return got, received[-1], len(issuer.requests)

    got, received, issued = run(work())
    assert [each.status for each in got] == [200, 200], got[0].body
    assert received.path == "/openai/v1/chat/completions"
    assert received.headers["authorization"] == "Bearer entra"
    assert issued == 1


@pytest.mark.thorough
@pytest.mark.parametrize("secret", ["right", "guessed"])
def test_azure_gives_tokens_for_a_client_secret(
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
    tmp_path: Path,
    secret: str,
) -> None:
    """A wrong secret is an error for the operator: the client learns nothing about it."""
    tls = certified(tmp_path)
    monkeypatch.setenv("REQUESTS_CA_BUNDLE", str(tmp_path / "cert.pem"))
    for name, value in {"TENANT_ID": "t", "CLIENT_ID": "gateway", "CLIENT_SECRET": secret}.items():
        monkeypatch.setenv(f"AZURE_{name}", value)

    async def issue(received: Received, wire: Wire) -> None:
        place = f"https://{received.headers['host']}/t"
        if "openid-configuration" in received.path:
            ends = ("authorization_endpoint", "token_endpoint")
            await wire.whole({"issuer": f"{place}/v2.0", **{end: f"{place}/{end}" for end in ends}})
            return
        form = {name: value[0] for name, value in parse_qs(received.body.decode()).items()}
        if (form["client_id"], form["client_secret"]) != ("gateway", "right"):
            error = {"error": "invalid_client", "error_description": "AADSTS7000215: wrong secret"}
            await wire.whole(error, status=401)
            return
        assert form["grant_type"] == "client_credentials"
        assert "https://cognitiveservices.azure.com/.default" in form["scope"]
        await wire.whole({"access_token": "entra", "expires_in": 3_600, "token_type": "Bearer"})

    async def work() -> tuple[Got, list[Received]]:
        async with model_server(issue, tls) as issuer:
            monkeypatch.setenv("AZURE_AUTHORITY_HOST", issuer.url)
            given: Any = {"below": "/openai/v1", "provider": {"auth": "azure"}}
            (got,), received = await exchanged(say_hello, CHAT, chat(), **given)
            return got, received

    got, received = run(work())
    if secret == "right":
        assert got.status == 200, got.body
        assert received[0].headers["authorization"] == "Bearer entra"
    else:
        assert (got.status, received) == (502, [])
        assert "no valid credentials" in got.json()["error"]["message"]
        assert b"AADSTS" not in got.body
        assert "AADSTS7000215" in caplog.text
        assert "guessed" not in caplog.text


# Google Cloud


GOOGLE = "https://oauth2.googleapis.com/token"
PROJECT = "/v1/projects/p/locations/global/publishers"


@pytest.fixture(scope="module")
def key_pair() -> rsa.RSAPrivateKey:
    """The key pair of a service account."""
    return rsa.generate_private_key(65_537, 2_048)


def google_issuer(pair: rsa.RSAPrivateKey) -> Answering:
    """Gives tokens to those who sign with this key."""

    async def issue(received: Received, wire: Wire) -> None:
        form = parse_qs(received.body.decode())
        assert form["grant_type"] == ["urn:ietf:params:oauth:grant-type:jwt-bearer"]
        key = jwt.Key.load(pair.public_key(), "RS256")
        claims = jwt.decode(form["assertion"][0], key, ["RS256"], audience=GOOGLE)
        assert claims["iss"] == "gateway@p.iam.gserviceaccount.com"
        assert claims["scope"] == "https://www.googleapis.com/auth/cloud-platform"
        await wire.whole({"access_token": "google", "expires_in": 3_600, "token_type": "Bearer"})

    return issue


def key_file(pair: rsa.RSAPrivateKey, issuer: str, file: Path) -> Path:
    """The file that Google gives for a service account."""
    pem = pair.private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.NoEncryption(),
    )
    account = {"type": "service_account", "client_email": "gateway@p.iam.gserviceaccount.com"}
    key = {"private_key": pem.decode(), "private_key_id": "1", "token_uri": f"{issuer}/token"}
    file.write_bytes(orjson.dumps({**account, **key}))
    return file


def on_vertex(
    answer: Answering, pair: rsa.RSAPrivateKey, folder: Path, schema: str, requests: Json
) -> tuple[list[Got], list[Received]]:
    """What a gateway before Vertex AI answers to a body for each path, and what that received."""
    publisher = {"gemini": "google"}.get(schema, schema)

    async def work() -> tuple[list[Got], list[Received]]:
        async with model_server(google_issuer(pair)) as issuer:
            secret = f"file:{key_file(pair, issuer.url, folder / 'account.json')}"
            given: Any = {"provider": {"auth": "google", "secret": secret}, "schema": schema}
            place = f"{PROJECT}/{publisher}/models"
            found = [
                await exchanged(answer, path, body, below=place, **given)
                for path, body in requests.items()
            ]
        return [got for (got,), _ in found], [received for _, (received,) in found]

    return run(work())


def test_gemini_gets_the_key_in_its_header() -> None:
    """A key needs no cloud: it is not a token, and stands in no address."""
    given = {"schema": "gemini", "secret": "env:PROVIDER_KEY"}
    got, (received,) = asked(said("gemini"), CHAT, chat(), **given)
    assert got.json()["choices"][0]["message"]["content"] == "Hello"
    assert received.headers["x-goog-api-key"] == "the-key"
    assert received.path == "/v1beta/models/upstream-model:generateContent"
    assert "authorization" not in received.headers


def test_vertex_gets_tokens_of_a_service_account(
    key_pair: rsa.RSAPrivateKey, tmp_path: Path
) -> None:
    """Gemini and embeddings below the project's address, with a token for its key."""

    async def answer(received: Received, wire: Wire) -> None:
        if received.path.endswith(":predict"):
            rows = [{"values": [0.5], "statistics": {"token_count": 3}} for _ in range(2)]
            await wire.whole({"predictions": [{"embeddings": row} for row in rows]})
            return
        await wire.whole(said("gemini"))

    requests = {CHAT: chat(), "embeddings": {"model": "m", "input": ["a", "b"]}}
    (told, embedded), received = on_vertex(answer, key_pair, tmp_path, "gemini", requests)
    assert told.json()["choices"][0]["message"]["content"] == "Hello"
    assert [row["embedding"] for row in embedded.json()["data"]] == [[0.5], [0.5]]
    assert embedded.json()["usage"]["prompt_tokens"] == 6
    models = f"{PROJECT}/google/models/upstream-model"
    assert [one.path for one in received] == [f"{models}:generateContent", f"{models}:predict"]
    assert {one.headers["authorization"] for one in received} == {"Bearer google"}


@pytest.mark.parametrize("stream", [False, True])
def test_claude_on_vertex_is_asked_as_by_its_own_client(
    key_pair: rsa.RSAPrivateKey, tmp_path: Path, stream: bool
) -> None:
    """Path and body are those of Anthropic's client for Vertex AI."""

    async def answer(received: Received, wire: Wire) -> None:
        if received.path.endswith(":streamRawPredict"):
            await wire.stream(message_events(["Hello"]))
        else:
            await wire.whole(WHOLE)

    def by_sdk(url: str) -> None:
        client = anthropic.AnthropicVertex(
            region="global", project_id="p", access_token="google", base_url=f"{url}/v1"
        )
        turn: Any = {**TURN, "model": "upstream-model", "stream": stream}
        answer = client.messages.create(**turn)
        assert not stream or list(answer)

    requests = {MESSAGES: {**TURN, "stream": stream}}
    (got,), (ours,) = on_vertex(answer, key_pair, tmp_path, "anthropic", requests)
    assert got.status == 200, got.body
    _, theirs = sent_by(by_sdk, answer)
    assert ours.path == theirs.path
    assert ours.headers["authorization"] == theirs.headers["authorization"]
    sent = {"stream": False, **ours.json()}
    assert {**theirs.json(), "anthropic_version": "vertex-2023-10-16"} == sent


ON_GOOGLES_MACHINES = """
import sys
from tests.support.genai_gateway.gateway_world import ask, chat, one_server, open_test_gateway, run

async def work():
    config = one_server(sys.argv[1], "gemini")
    config["providers"]["server"]["auth"] = "google"
    got = await ask(open_test_gateway(config), "/llm/v1/chat/completions", chat())
    print(got.body.decode())

run(work())
"""


@pytest.mark.thorough
def test_google_gives_tokens_to_its_own_machines() -> None:
    """Without a key, the metadata server has them, whose address the environment names."""

    async def issue(received: Received, wire: Wire) -> None:
        assert received.headers["metadata-flavor"] == "Google"
        token = {"access_token": "machine", "expires_in": 3_600, "token_type": "Bearer"}
        kind = "application/json" if "token" in received.path else "text/plain"
        body = token if "/token" in received.path else b"p"
        if "recursive" in received.path:
            body = {"email": "machine@p", "scopes": [], "aliases": ["default"]}
            kind = "application/json"
        await wire.whole(body, metadata_flavor="Google", kind=kind)

    async def answer(received: Received, wire: Wire) -> None:
        await wire.whole(said("gemini", received.headers["authorization"]))

    async def work() -> str:
        async with model_server(issue) as issuer, model_server(answer) as server:
            place = issuer.url.removeprefix("http://")
            environment = {**os.environ, "GCE_METADATA_HOST": place, "GCE_METADATA_IP": place}
            command = [sys.executable, "-c", ON_GOOGLES_MACHINES, server.url]
            done = await asyncio.to_thread(
                subprocess.run,
                command,
                env=environment,
                capture_output=True,
                text=True,
                check=False,
            )
            assert done.returncode == 0, done.stderr
            return str(done.stdout)

    assert "Bearer machine" in run(work())


# Settings


@pytest.mark.parametrize(
    ("provider", "what"),
    [
        ({"auth": "amazon"}, "providers.server.auth must be aws, azure, google, not 'amazon'"),
        ({"auth": "aws"}, "the AWS region of 127.0.0.1 is unknown"),
        ({"schema": "gemini", "api_version": "1"}, "api_version must be omitted unless"),
        ({"auth": "google", "secret": "env:SOME_KEY"}, "is not the key of a service account"),
    ],
)
def test_wrong_settings_are_explained(
    monkeypatch: pytest.MonkeyPatch, provider: dict[str, str], what: str
) -> None:
    """Each with what to do, and without the secret."""
    monkeypatch.setenv("SOME_KEY", "AIza-key")
    config = one_server("http://127.0.0.1:1")
    config["providers"]["server"] |= provider
    with pytest.raises(ConfigurationError) as refused:
        open_test_gateway(config)
    assert what in refused.value.what
    assert refused.value.hint
    assert "AIza" not in str(refused.value)


@pytest.mark.parametrize(("auth", "library"), [("aws", "botocore"), ("azure", "azure")])
def test_a_missing_library_is_named(
    monkeypatch: pytest.MonkeyPatch, auth: str, library: str
) -> None:
    """With the command that installs it."""
    for name in list(sys.modules):
        if name.split(".")[0] == library:
            monkeypatch.delitem(sys.modules, name)
    monkeypatch.setitem(sys.modules, library, None)
    config = one_server("http://127.0.0.1:1")
    config["providers"]["server"]["auth"] = auth
    with pytest.raises(ConfigurationError) as refused:
        open_test_gateway(config)
    assert refused.value.what == f"providers.server needs {library}, which is not installed"
    assert {"aws": "install botocore", "azure": "install azure-identity"}[
        auth
    ] in refused.value.hint


@pytest.mark.thorough
def test_plain_providers_need_no_library_of_a_cloud() -> None:
    """They are loaded by those who use them."""
    probe = (
        "import sys, tondo.genai_gateway.assembly;"
        "print([n for n in ('azure', 'botocore', 'google.auth') if n in sys.modules])"
    )
    done = subprocess.run([sys.executable, "-c", probe], capture_output=True, text=True, check=True)
    assert done.stdout.strip() == "[]"
