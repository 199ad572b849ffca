"""Passes the gateway's secrets to its replicas through Ray, so that no worker's disk has them."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress

import orjson

from tondo.features.system.ray_internals.cluster import SharedValues
from tondo.genai_gateway.errors import ConfigurationError
from tondo.genai_gateway.upstreams.credentials import load_secret

_VALUES, _NAME = SharedValues(b"tondo-llm"), "secrets"


def share_secrets(references: Iterable[str], environment: Mapping[str, str]) -> None:
    """Publishes those that this machine has, and keeps those that only an earlier head had."""
    secrets = read_shared_secrets()
    for reference in filter(None, references):
        with suppress(ConfigurationError):  # the workers may have it, and report it otherwise
            secrets[reference] = load_secret(reference, environment).value
    _VALUES.put(_NAME, orjson.dumps(secrets))


def read_shared_secrets() -> dict[str, str]:
    """Returns the published secrets by their references."""
    return dict(orjson.loads(_VALUES.get(_NAME) or b"{}"))
