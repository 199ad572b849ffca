"""Keeps LLM provider secrets out of the environment that jobs inherit.

Only GenAI Gateway replicas load the secrets, from a private file that is excluded from backups.
"""

from __future__ import annotations

import json
import os
import re
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from tondo.features.system.files import write_private_file

_ENV_REFERENCE_PATTERN = re.compile(r"\benv:(\w+)", re.ASCII)


def save_provider_secrets(
    config_path: Path, file: Path, environment: Mapping[str, str]
) -> frozenset[str]:
    """Saves the secret variables that the gateway config references, and returns their names."""
    names = frozenset(
        _ENV_REFERENCE_PATTERN.findall(config_path.read_text()) if config_path.exists() else ()
    )
    secrets = {name: environment[name] for name in names if name in environment}
    if secrets:
        write_private_file(file, json.dumps({**read_provider_secrets(file), **secrets}))
    return names


def load_provider_secrets(file: Path) -> None:
    """Loads the saved secrets into this process's environment, without overriding variables."""
    for name, value in read_provider_secrets(file).items():
        os.environ.setdefault(name, value)


def read_provider_secrets(file: Path) -> dict[str, str]:
    """Returns the saved secrets by the names of their variables."""
    with suppress(FileNotFoundError):
        secrets: dict[str, str] = json.loads(file.read_text())
        return secrets
    return {}
