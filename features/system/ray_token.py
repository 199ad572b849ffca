"""The token with which a machine's Ray clusters authenticate their clients."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

from tondo.features.errors import BadInput
from tondo.features.system.files import write_private_file
from tondo.features.system.privacy import make_private


def token_file() -> Path | None:
    """Returns the file from which Ray reads its token, or None if it reads none."""
    if os.environ.get("RAY_AUTH_MODE", "token").lower() != "token":
        return None
    if "RAY_AUTH_TOKEN" in os.environ:
        return None
    return Path(os.environ.get("RAY_AUTH_TOKEN_PATH") or _default_file())


def ensure_private_token() -> None:
    """Makes Ray's token file private, and creates the default one if it is needed and missing.

    Call this before starting any cluster, because Ray creates a file that everyone can read.
    Raises BadInput if other users would keep access.
    """
    if (file := token_file()) is None:
        return
    if file == _default_file():
        with suppress(BadInput):  # it may be a mounted Secret
            make_private(file.parent)
        if not file.exists():
            write_private_file(file, os.urandom(32).hex(), overwrite=False)
    make_private(file)


def _default_file() -> Path:
    return Path.home() / ".ray" / "auth_token"
