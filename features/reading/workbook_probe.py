"""Opens a workbook under a cap on memory, and prints the size of its sheets as JSON.

It runs as a script in a process of its own. Calamine holds a sheet as a full grid, so one stray
cell can need gigabytes, and it aborts the process if it does not get them. The arguments are the
path, the cap in bytes, and optionally the only sheet to open.
"""

import json
import resource
import sys
from contextlib import suppress

from python_calamine import CalamineWorkbook


def _main(path: str, cap: str, *only: str) -> None:
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    with suppress(ValueError):  # macOS has no such limit, and a lower one may be in place
        resource.setrlimit(resource.RLIMIT_AS, (int(cap), int(cap)))
    book = CalamineWorkbook.from_path(path)
    cells = dict.fromkeys(book.sheet_names, 0)
    for name in cells.keys() & (only or cells):
        if end := book.get_sheet_by_name(name, load_merged_cells=False).end:
            cells[name] = (end[0] + 1) * (end[1] + 1)
    json.dump(cells, sys.stdout)


if __name__ == "__main__":
    _main(*sys.argv[1:])
