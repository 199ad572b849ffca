"""The connection to Kafka: access, settings of clients, deadlines, and errors with hints."""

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
_AGAIN_S = 60
_DURATION = re.compile(r"after \d+ms ")
_HINT = "Check that the brokers in stream.kafka_servers, or in the source's address, are reachable."
_HINTS = {
    "authorization failed": "Let the user of stream.kafka_user create, describe, configure, read "
    "and write topics, and write with transactions, for names with the prefix stream.log_prefix.",
    "authentication fail": "Check stream.kafka_user, stream.kafka_password_file and "
    "stream.kafka_mechanism.",
    "plaintext broker": "Set stream.kafka_tls to false: the brokers do not speak TLS at this port.",
    "alert bad certificate": "Set stream.kafka_certificate_file and stream.kafka_key_file: the "
    "brokers demand a certificate.",
    "certificate required": "Set stream.kafka_certificate_file and stream.kafka_key_file: the "
    "brokers demand a certificate.",
    "certificate": "Set stream.kafka_ca_file to the authority of the brokers' certificates, and "
    "use the host names that are in them.",
    "apiversion_query": "If the brokers speak TLS at this port, set stream.kafka_tls to true. "
    "Otherwise check that they run.",
}


@dataclass(frozen=True, slots=True)
class Access:
    """How brokers are reached: with TLS or without, as a user or as nobody.

    ``password_file`` contains only the password. ``ca_file`` has the authority of the brokers'
    certificates, if the system does not know it. ``certificate_file`` and ``key_file`` identify the
    client to brokers that demand a certificate. All are in PEM format.
    """

    tls: bool = False
    user: str = ""
    password_file: str = ""
    mechanism: str = "SCRAM-SHA-512"
    ca_file: str = ""
    certificate_file: str = ""
    key_file: str = ""

    def settings(self) -> dict[str, str]:
        """The settings of a client. Raises BadInput if a file cannot be read."""
        protocol = ("SASL_" if self.user else "") + ("SSL" if self.tls else "PLAINTEXT")
        files = {
            "ssl.ca.location": self.ca_file,
            "ssl.certificate.location": self.certificate_file,
            "ssl.key.location": self.key_file,
        }
        settings = {name: path for name, path in files.items() if path} if self.tls else {}
        for path in settings.values():
            _read(path, "Use a file in PEM format.")
        if self.user:
            password = _read(self.password_file, "Put the password, alone on one line, into it.")
            settings |= {
                "sasl.mechanism": self.mechanism,
                "sasl.username": self.user,
                "sasl.password": password.strip(),
            }
        return {"security.protocol": protocol, **settings}


def _read(path: str, hint: str) -> str:
    try:
        return Path(path).read_text()
    except OSError as error:
        raise BadInput(f"a file for Kafka cannot be read: {error}", hint) from None


def unavailable(what: str, why: object) -> Unavailable:
    """The error for a request that the brokers did not fulfil."""
    return Unavailable(f"{what} does not answer: {why}", _hint(str(why)) or _HINT)


@contextmanager
def answering(what: str) -> Iterator[None]:
    """Translates errors of Kafka into Unavailable."""
    try:
        yield
    except KafkaException as error:
        raise unavailable(what, error.args[0].str()) from error


def _hint(text: str) -> str | None:
    return next((hint for sign, hint in _HINTS.items() if sign in text.lower()), None)


class Connection:
    """The address of the brokers, the longest time of a call in seconds, and how to get access.

    It is also the log of Kafka's clients, and remembers why a broker refused them. Clients try
    again for ever, many times a second, and their calls fail only because the time is up. So each
    message reaches the log of this process once a minute.
    """

    def __init__(self, servers: str, timeout_s: float, access: Access) -> None:
        self._servers, self._timeout_s, self._access = servers, timeout_s, access
        self._refusal: str | None = None
        self._logged: dict[str, float] = {}

    def settings(self, **more: Any) -> dict[str, Any]:
        """The settings of a client."""
        return {
            "bootstrap.servers": self._servers,
            "reconnect.backoff.ms": 20,
            "reconnect.backoff.max.ms": 500,
            "topic.metadata.refresh.interval.ms": 30_000,
            # Otherwise a producer would create a removed topic again, empty.
            "allow.auto.create.topics": False,
            "logger": self,
            **self._access.settings(),
            **{name.replace("_", "."): value for name, value in more.items()},
        }

    def deadline(self) -> Deadline:
        """The deadline of a call that begins now."""
        return Deadline(self._timeout_s)

    @property
    def is_refused(self) -> bool:
        """Whether a broker has refused this process since the last call began."""
        return self._refusal is not None

    def log(self, level: int, form: str, *parts: object) -> None:
        """Takes a message of a client; its last part is what happened."""
        text, now = _DURATION.sub("", str(parts[-1])), time.monotonic()
        if _hint(text):
            self._refusal = text
        if now - self._logged.get(text, -_AGAIN_S) >= _AGAIN_S:
            self._logged = {t: at for t, at in self._logged.items() if now - at < _AGAIN_S}
            self._logged[text] = now
            _log.log(level, form, *parts)

    @contextmanager
    def explained(self) -> Iterator[None]:
        """Tells why the brokers have refused this process, instead of that they did not answer."""
        self._refusal = None
        try:
            yield
        except Unavailable as error:
            if self._refusal is None:
                raise
            raise unavailable(f"Kafka at {self._servers}", self._refusal) from error


class Deadline:
    """The time by which a call must have its answer."""

    def __init__(self, seconds: float) -> None:
        self._end = time.monotonic() + seconds

    @property
    def left(self) -> float:
        """The remaining seconds, at least 0.001: for Kafka, 0 means no limit or no attempt."""
        return max(self._end - time.monotonic(), 0.001)

    @property
    def is_over(self) -> bool:
        """Whether the time is up."""
        return time.monotonic() >= self._end
