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
    temp_path = path.with_name(f".{uuid4().hex}.part")
    temp_path.touch(mode, exist_ok=False)
    try:
        with temp_path.open("wb") as file:
            file.write(content)
            if sync:
                file.flush()
                os.fsync(file.fileno())
        if exclusive:
            os.link(temp_path, path)
        else:
            temp_path.replace(path)
    finally:
        temp_path.unlink(missing_ok=True)
