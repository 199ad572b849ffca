"""Kafka connections: credentials, client settings, deadlines and error translation."""

from __future__ import annotations

import logging
import re
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from confluent_kafka import KafkaException

from tondo.features.errors import BadInput, Unavailable

_log = logging.getLogger("tondo.kafka")
_LOG_INTERVAL_S = 60
_DURATION_PATTERN = re.compile(r"after \d+ms ")
_DEFAULT_HINT = (
    "Check that the brokers in stream.kafka_servers, or in the source's address, are reachable."
)
_HINTS_BY_PHRASE = {
    "authorization failed": "Allow stream.kafka_user to create, describe, configure, read "
    "and write topics, and to use transactions, for names that start with stream.log_prefix.",
    "authentication fail": "Check stream.kafka_user, stream.kafka_password_file and "
    "stream.kafka_mechanism.",
    "plaintext broker": "Set stream.kafka_tls to false: the brokers do not use TLS on this port.",
    "alert bad certificate": "Set stream.kafka_certificate_file and stream.kafka_key_file: the "
    "brokers require a client certificate.",
    "certificate required": "Set stream.kafka_certificate_file and stream.kafka_key_file: the "
    "brokers require a client certificate.",
    "certificate": "Set stream.kafka_ca_file to the CA that signed the brokers' certificates, and "
    "use the host names in those certificates.",
    "apiversion_query": "If the brokers use TLS on this port, set stream.kafka_tls to true. "
    "Otherwise check that they are running.",
}


@dataclass(frozen=True, slots=True)
class Access:
    """TLS and authentication settings for Kafka brokers.

    ``password_file`` contains only the password. ``ca_file`` is the brokers' CA certificate, if the
    system does not trust it. ``certificate_file`` and ``key_file`` identify the client for mutual
    TLS. Certificates and keys are in PEM format.
    """

    tls: bool = False
    user: str = ""
    password_file: str = ""
    mechanism: str = "SCRAM-SHA-512"
    ca_file: str = ""
    certificate_file: str = ""
    key_file: str = ""

    def settings(self) -> dict[str, str]:
        """Returns the client's security settings. Raises BadInput if a file cannot be read."""
        protocol = ("SASL_" if self.user else "") + ("SSL" if self.tls else "PLAINTEXT")
        files = {
            "ssl.ca.location": self.ca_file,
            "ssl.certificate.location": self.certificate_file,
            "ssl.key.location": self.key_file,
        }
        settings = {name: path for name, path in files.items() if path} if self.tls else {}
        for path in settings.values():
            _read_credentials_file(path, "Use a file in PEM format.")
        if self.user:
            password = _read_credentials_file(
                self.password_file, "The file must contain only the password."
            )
            settings |= {
                "sasl.mechanism": self.mechanism,
                "sasl.username": self.user,
                "sasl.password": password.strip(),
            }
        return {"security.protocol": protocol, **settings}


def _read_credentials_file(path: str, hint: str) -> str:
    try:
        return Path(path).read_text()
    except OSError as error:
        raise BadInput(f"cannot read a Kafka credentials file: {error}", hint) from None


def broker_unavailable_error(target: str, reason: object) -> Unavailable:
    """Builds the error for a failed broker request."""
    return Unavailable(
        f"{target} is not responding: {reason}", _find_hint(str(reason)) or _DEFAULT_HINT
    )


@contextmanager
def translate_kafka_errors(target: str) -> Iterator[None]:
    """Translates Kafka errors into Unavailable."""
    try:
        yield
    except KafkaException as error:
        raise broker_unavailable_error(target, error.args[0].str()) from error


def _find_hint(text: str) -> str | None:
    return next((hint for phrase, hint in _HINTS_BY_PHRASE.items() if phrase in text.lower()), None)


class KafkaConnection:
    """Broker addresses, credentials and the call timeout in seconds.

    Also acts as the Kafka clients' logger, to capture why a broker rejected them: clients retry
    forever and report only a timeout. They retry many times a second, so each distinct message is
    logged at most once a minute.
    """

    def __init__(self, servers: str, timeout_s: float, credentials: Access) -> None:
        self._servers, self._timeout_s, self._credentials = servers, timeout_s, credentials
        self._rejection_reason: str | None = None
        self._last_logged_at: dict[str, float] = {}

    def settings(self, **overrides: Any) -> dict[str, Any]:
        """Returns the configuration for a Kafka client."""
        return {
            "bootstrap.servers": self._servers,
            "reconnect.backoff.ms": 20,
            "reconnect.backoff.max.ms": 500,
            "topic.metadata.refresh.interval.ms": 30_000,
            # Otherwise a producer would recreate a deleted topic as an empty one.
            "allow.auto.create.topics": False,
            "logger": self,
            **self._credentials.settings(),
            **{name.replace("_", "."): value for name, value in overrides.items()},
        }

    def new_deadline(self) -> CallDeadline:
        """Returns the deadline for a call that starts now."""
        return CallDeadline(self._timeout_s)

    @property
    def was_rejected(self) -> bool:
        """Whether a broker has rejected a connection since the latest call started."""
        return self._rejection_reason is not None

    def log(self, level: int, form: str, *args: object) -> None:
        """Handles a log call from a Kafka client. The last argument is the message text."""
        text, now = _DURATION_PATTERN.sub("", str(args[-1])), time.monotonic()
        if _find_hint(text):
            self._rejection_reason = text
        if now - self._last_logged_at.get(text, -_LOG_INTERVAL_S) >= _LOG_INTERVAL_S:
            self._last_logged_at = {
                message: logged_at
                for message, logged_at in self._last_logged_at.items()
                if now - logged_at < _LOG_INTERVAL_S
            }
            self._last_logged_at[text] = now
            _log.log(level, form, *args)

    @contextmanager
    def explain_timeouts(self) -> Iterator[None]:
        """Replaces a timeout error with the broker's reason for rejecting the client, if known."""
        self._rejection_reason = None
        try:
            yield
        except Unavailable as error:
            if self._rejection_reason is None:
                raise
            raise broker_unavailable_error(
                f"Kafka at {self._servers}", self._rejection_reason
            ) from error


class CallDeadline:
    """The time by which a call must complete."""

    def __init__(self, seconds: float) -> None:
        self._end = time.monotonic() + seconds

    @property
    def left(self) -> float:
        """The remaining time in seconds. At least 0.001, because Kafka treats 0 specially."""
        return max(self._end - time.monotonic(), 0.001)

    @property
    def is_expired(self) -> bool:
        """Whether the deadline has passed."""
        return time.monotonic() >= self._end
