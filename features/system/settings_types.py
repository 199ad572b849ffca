"""The base class and value types of settings, and the description of a store's server."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from typing import Annotated, Any, NamedTuple

from pydantic import BaseModel, BeforeValidator, ConfigDict, Field, model_validator

_PLACEHOLDER = re.compile("<[a-z]+>")
"""Matches the placeholders in ``configs`` files that the user must fill in."""
EMBEDDED = "embedded"
"""The name of the online store and of the event log that keep their data in the home."""


class SettingsGroup(BaseModel):
    """An immutable group of settings, whose defaults are in ``configs/base.yaml``."""

    model_config = ConfigDict(extra="forbid", frozen=True)

    @model_validator(mode="before")
    @classmethod
    def _reject_placeholders(cls, data: Any) -> Any:
        for name, value in data.items() if isinstance(data, Mapping) else ():
            if isinstance(value, str) and (match := _PLACEHOLDER.search(value)):
                raise ValueError(f"replace the placeholder {match[0]} in {name}")
        return data


class Server(NamedTuple):
    """The server of a store. Backups leave it out, and say so.

    Attributes:
        client: The module of its client library.
        address: The setting with its URL, or with its comma-separated hosts.
        namespace: The setting that keeps the data of two installations apart.
    """

    client: str
    address: str
    namespace: str

    def addresses(self, settings: SettingsGroup) -> list[str]:
        """Returns the configured URL or hosts."""
        text: str = getattr(settings, self.address)
        return [text] if self.address.endswith("_url") else split_commas(text)


def to_comma_separated(value: Any) -> Any:
    """Converts a YAML list or integer to a comma-separated string."""
    if isinstance(value, list):
        return ",".join(map(str, value))
    return str(value) if type(value) is int else value


def split_commas(text: str) -> list[str]:
    """Returns the items of a comma-separated string."""
    return [item.strip() for item in text.split(",") if item.strip()]


def has_password(url: str) -> bool:
    """Whether a URL contains a password."""
    userinfo, separator, _ = url.partition("://")[2].partition("@")
    return bool(separator and ":" in userinfo) or "password=" in url


def require_choice(value: Any, choices: Collection[str]) -> Any:
    """Returns the value if it is among the choices. Otherwise fails as a ``Literal`` would."""
    if str(value) not in choices:
        *others, last = map(repr, choices)
        raise ValueError(f"Input should be {', '.join(others)} or {last}")
    return value


Port = Annotated[int, Field(ge=1, le=65535)]
Seconds = Annotated[float, Field(gt=0, allow_inf_nan=False)]
AbsolutePath = Annotated[str, Field(pattern=r"^(/.*)?$")]
CommaSeparated = Annotated[str, BeforeValidator(to_comma_separated)]
