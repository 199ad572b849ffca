"""Writes files atomically, because gateways may read them at any time."""

from __future__ import annotations

import os
from pathlib import Path
from uuid import uuid4


def write_atomically(
    path: Path, content: bytes, *, mode: int = 0o666, sync: bool = False, exclusive: bool = False
) -> None:
    """Writes a file atomically, so that readers never see partial content.

    ``sync`` flushes the content to disk first. With ``exclusive``, raises FileExistsError instead
    of replacing a file.
    """
    temporary = path.with_name(f".{uuid4().hex}.part")
    temporary.touch(mode, exist_ok=False)
    try:
        with temporary.open("wb") as file:
            file.write(content)
            if sync:
                file.flush()
                os.fsync(file.fileno())
        if exclusive:
            os.link(temporary, path)
        else:
            temporary.replace(path)
    finally:
        temporary.unlink(missing_ok=True)
