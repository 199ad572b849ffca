"""Checks that a workbook fits in memory, before this process opens it."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from collections.abc import Mapping
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from zipfile import BadZipFile, ZipFile

from tondo.features.errors import BadInput
from tondo.features.reading import limits

_PROBE = Path(__file__).with_name("workbook_probe.py")
_BASE_MEMORY, _MEMORY_PER_BYTE = 512 * limits.MIB, 100
_CELL_BYTES = 64


def count_cells(path: Path, sheet: str | None) -> Mapping[str, int]:
    """Returns each sheet's number of cells. With ``sheet``, that of the others is 0.

    Raises BadInput if the workbook is damaged or exceeds a limit.
    """
    status = path.stat()
    return _count_cells(path.absolute(), sheet, status.st_size, status.st_ctime_ns)


@lru_cache(maxsize=256)  # a load opens each file several times
def _count_cells(path: Path, sheet: str | None, size: int, _version: int) -> Mapping[str, int]:
    with suppress(BadZipFile, ValueError, NotImplementedError), ZipFile(path) as book:
        if sum(part.file_size for part in book.infolist()) > limits.unpacked_limit(size):
            raise limits.expansion_error(path.name)
    cap = _BASE_MEMORY + _MEMORY_PER_BYTE * size
    command = [sys.executable, "-P", str(_PROBE), str(path), str(cap), *filter(None, [sheet])]
    probe = subprocess.run(command, capture_output=True, stdin=subprocess.DEVNULL, check=False)
    if probe.returncode > 0 and not re.search(b"MemoryError|Cell limit exceeded", probe.stderr):
        last_line = probe.stderr.decode(errors="replace").strip().rpartition("\n")[2]
        reason = last_line.partition(": ")[2][:200]
        raise BadInput(f"{path.name} is not a valid workbook: {reason}", "Re-export it as .xlsx.")
    cells: dict[str, int] = {} if probe.returncode else json.loads(probe.stdout)
    if probe.returncode or max(cells.values(), default=0) * _CELL_BYTES > cap:
        raise BadInput(
            f"{path.name} needs more than {cap // limits.MIB:,} MiB of memory",
            "Delete huge cells and those far outside the table, or save the sheet as CSV.",
        )
    return cells
