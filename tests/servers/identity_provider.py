"""An OpenID Connect provider on loopback, whose tokens and answers a test decides."""

from __future__ import annotations

import json
from base64 import urlsafe_b64encode
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from hashlib import sha256
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Event, Thread
from typing import Any
from urllib.parse import parse_qsl, urlencode, urlsplit

import jwt
from cryptography.hazmat.primitives.asymmetric import ec
from jwt.algorithms import ECAlgorithm

CLIENT = "tondo-cli"
_HOUR = 3_600
Answer = tuple[int, Mapping[str, Any]]


class IdentityProvider:
    """Signs in whoever asks, as ``claims`` says, after checking what the standards demand."""

    def __init__(self, address: str) -> None:
        self.issuer = address
        self.claims: dict[str, Any] = {"sub": "7", "email": "ann@shop.test", "email_verified": True}
        self.now = 0.0
        self.keys = {"first": ec.generate_private_key(ec.SECP256R1())}
        self.metadata: dict[str, Any] = {
            "issuer": address,
            "jwks_uri": f"{address}/keys",
            "authorization_endpoint": f"{address}/authorize",
            "token_endpoint": f"{address}/token",
            "revocation_endpoint": f"{address}/revoke",
            "scopes_supported": ["openid", "profile", "email"],
        }
        self.pages: dict[str, Answer] = {}
        self.refusals: list[str] = []
        self.interval = 2.0
        self.asked: list[str] = []
        self.silent = False
        self.released = Event()
        self._codes: dict[str, dict[str, str]] = {}
        self._refresh = ""

    def token(self, /, key: str = "first", **claims: Any) -> str:
        """A token that is valid for an hour; a claim that is None is left out."""
        usual = {
            "iss": self.issuer,
            "aud": CLIENT,
            "iat": self.now,
            "exp": self.now + _HOUR,
        }
        said = {
            name: value
            for name, value in (usual | self.claims | claims).items()
            if value is not None
        }
        return jwt.encode(said, jwt.Key.load(self.keys[key], "ES256"), "ES256", {"kid": key})

    def rotate(self, name: str) -> None:
        """Replaces all keys by a new one."""
        self.keys = {name: ec.generate_private_key(ec.SECP256R1())}

    def public_keys(self) -> list[dict[str, Any]]:
        """The keys as the provider publishes them."""
        return [
            {**ECAlgorithm.to_jwk(key.public_key(), as_dict=True), "kid": name, "use": "sig"}
            for name, key in self.keys.items()
        ]

    def answer(self, path: str, sent: dict[str, str]) -> Answer:
        """The status and body for a request; a redirect has its address in the body."""
        self.asked.append(path)
        if self.silent:
            self.released.wait()
        if path in self.pages:
            return self.pages[path]
        match path:
            case "/.well-known/openid-configuration":
                return 200, self.metadata
            case "/keys":
                return 200, {"keys": self.public_keys()}
            case "/authorize":
                return self._authorized(sent)
            case "/device":
                self._codes["device"] = sent
                return 200, {
                    "device_code": "device",
                    "user_code": "WDJB-MJHT",
                    "verification_uri": f"{self.issuer}/activate",
                    "interval": self.interval,
                    "expires_in": 60,
                }
            case "/token":
                return self._exchanged(sent)
            case "/revoke":
                self._refresh = ""
                return 200, {}
        return 404, {"error": "not_found"}

    def _authorized(self, sent: dict[str, str]) -> Answer:
        assert sent["response_type"] == "code"
        assert sent["code_challenge_method"] == "S256"
        self._check_scope(sent)
        code = f"code-{len(self._codes)}"
        self._codes[code] = sent
        said = {"error": self.refusals.pop()} if self.refusals else {"code": code}
        back = urlencode({**said, "state": sent["state"]})
        return 302, {"location": f"{sent['redirect_uri']}?{back}"}

    def _exchanged(self, sent: dict[str, str]) -> Answer:
        assert sent["client_id"] == CLIENT
        if self.refusals:
            return 400, {"error": self.refusals.pop()}
        match sent["grant_type"]:
            case "refresh_token":
                is_right, said = sent["refresh_token"] == self._refresh, {}
            case "authorization_code":
                began = self._codes.pop(sent["code"])
                assert sent["redirect_uri"] == began["redirect_uri"]
                is_right = _challenge(sent["code_verifier"]) == began["code_challenge"]
                said = {"nonce": began["nonce"]}
            case _:
                began = self._codes.pop(sent["device_code"])
                self._check_scope(began)
                is_right, said = True, {}
        return self._tokens(said) if is_right else (400, {"error": "invalid_grant"})

    def _check_scope(self, sent: dict[str, str]) -> None:
        scopes = sent["scope"].split()
        assert "openid" in scopes
        assert set(scopes) <= set(self.metadata["scopes_supported"])

    def _tokens(self, claims: dict[str, Any]) -> Answer:
        self._refresh = f"refresh-{len(self.asked)}"
        token = self.token(**(claims | self.claims))
        return 200, {"id_token": token, "refresh_token": self._refresh, "token_type": "Bearer"}


def _challenge(verifier: str) -> str:
    return urlsafe_b64encode(sha256(verifier.encode()).digest()).rstrip(b"=").decode()


@contextmanager
def identity_provider() -> Iterator[IdentityProvider]:
    """A provider that runs until the block ends."""
    with ThreadingHTTPServer(("127.0.0.1", 0), _Handler) as server:
        provider = IdentityProvider(f"http://127.0.0.1:{server.server_port}")
        server.provider = provider  # type: ignore[attr-defined]
        thread = Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield provider
        finally:
            provider.released.set()
            server.shutdown()
            thread.join()


class _Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        parts = urlsplit(self.path)
        self._reply(parts.path, dict(parse_qsl(parts.query)))

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["content-length"])).decode()
        self._reply(self.path, dict(parse_qsl(body)))

    def _reply(self, path: str, sent: dict[str, str]) -> None:
        status, body = self.server.provider.answer(path, sent)  # type: ignore[attr-defined]
        text = json.dumps(body).encode()
        self.send_response(status)
        if "location" in body:
            self.send_header("location", body["location"])
        self.send_header("content-type", "application/json")
        self.send_header("content-length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)

    def log_message(self, format: str, *arguments: Any) -> None:
        """Says nothing."""
