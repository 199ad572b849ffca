"""The token with which a machine's Ray clusters authenticate their clients."""

from __future__ import annotations

import os
from pathlib import Path

from tondo.features.system.files import write_private_file


def create_default_token() -> None:
    """Creates Ray's token file for its owner only, unless it exists or is not needed.

    Call this before starting any cluster. Ray would create a file that everyone can read, and the
    platform would later use that same token.
    """
    has_custom_token = "RAY_AUTH_TOKEN" in os.environ or "RAY_AUTH_TOKEN_PATH" in os.environ
    path = Path.home() / ".ray" / "auth_token"
    needs_token = os.environ.get("RAY_AUTH_MODE", "token").lower() == "token"
    if needs_token and not has_custom_token and not path.exists():
        write_private_file(path, os.urandom(32).hex(), overwrite=False)
