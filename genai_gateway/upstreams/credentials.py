"""Loads provider credentials from ``env:NAME`` and ``file:PATH`` references."""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Protocol

from tondo.genai_gateway.errors import ConfigurationError


@dataclass(frozen=True, slots=True)
class Secret:
    """A secret value that is hidden from ``repr`` and redacted from error messages."""

    value: str = field(default="", repr=False)

    def redact(self, text: str) -> str:
        """Redacts the secret from a string, because some providers quote keys in errors."""
        return text.replace(self.value, "[secret]") if self.value else text


class Authentication(Protocol):
    """Authenticates requests with short-lived credentials."""

    async def headers(self, url: str, body: bytes) -> Mapping[str, str]:
        """Returns a request's auth headers. Raises UpstreamFailed if credentials are missing."""
        ...

    def redact(self, text: str) -> str:
        """Redacts the credentials from a string, because some providers quote them in errors."""
        ...


def load_secret(reference: str, environment: Mapping[str, str] = os.environ) -> Secret:
    """Loads a secret from an ``env:NAME`` or ``file:PATH`` reference.

    Returns an empty secret if ``reference`` is empty. Raises ConfigurationError if the reference is
    invalid or the secret cannot be read.
    """
    if not reference:
        return Secret()
    kind, _, location = reference.partition(":")
    if kind == "env" and location:
        return Secret(_read_env_variable(location, environment))
    if kind == "file" and location:
        return Secret(_read_file(Path(location)))
    raise ConfigurationError(
        "secrets must be specified by reference",
        "Use env:NAME or file:PATH instead of the secret's value.",
    )


def _read_env_variable(name: str, environment: Mapping[str, str]) -> str:
    value = environment.get(name, "").strip()
    if not value:
        raise ConfigurationError(
            f"the environment variable {name} is not set",
            f"Export {name} before running `tondo llm start`.",
        )
    return value


def _read_file(path: Path) -> str:
    try:
        value = path.read_text().strip()
    except (OSError, ValueError) as error:
        reason = getattr(error, "strerror", None) or "not a text file"
        raise ConfigurationError(f"the secret file {path} cannot be read: {reason}") from None
    if not value:
        raise ConfigurationError(f"the secret file {path} is empty")
    return value
