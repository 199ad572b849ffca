"""The ``TONDO_*`` environment variables that are not settings."""

from __future__ import annotations

import os

ENV_PREFIX = "TONDO_"
CONFIG_VARIABLE = "TONDO_CONFIG"
CLUSTER_VARIABLE = "TONDO_CLUSTER"
SERVERS_VARIABLE = "TONDO_SERVERS_DIR"  # where the tests keep the servers that they start
URL_VARIABLE = "TONDO_URL"
KEY_VARIABLE = "TONDO_API_KEY"
PROJECT_VARIABLE = "TONDO_PROJECT"
"""Selects the project for commands, regardless of the working directory."""
SUBMITTER_VARIABLE = "TONDO_SUBMITTER"
"""Set by the platform in each job to identify its submitter."""
NON_SETTING_VARIABLES = frozenset(
    {
        CONFIG_VARIABLE,
        CLUSTER_VARIABLE,
        SERVERS_VARIABLE,
        URL_VARIABLE,
        KEY_VARIABLE,
        PROJECT_VARIABLE,
        SUBMITTER_VARIABLE,
    }
)


def remote_endpoint() -> tuple[str, str] | None:
    """Returns the remote installation's URL and API key, or None if ``TONDO_URL`` is unset."""
    url = os.environ.get(URL_VARIABLE, "")
    return (url, os.environ.get(KEY_VARIABLE, "")) if url else None


def api_key() -> str:
    """Returns the API key in ``TONDO_API_KEY``, or ""."""
    return os.environ.get(KEY_VARIABLE, "").strip()
