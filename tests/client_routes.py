"""Writes the clients' copy of the operations' routes. Run by ``make docs``."""

from __future__ import annotations

import json
from collections import defaultdict
from dataclasses import asdict

from tondo.app.api.registry import all_operations
from tondo.app.client.lazy_operations import ROUTES_FILE


def routes_text() -> str:
    """The routes by module and operation, one on each line."""
    lines = defaultdict(list)
    for _, operation in all_operations():
        fields = {name: value for name, value in asdict(operation.route).items() if value}
        lines[operation.function.__module__].append(f'  "{operation.name}": {json.dumps(fields)}')
    modules = (f' "{name}": {{\n' + ",\n".join(lines[name]) + "\n }" for name in sorted(lines))
    return "{\n" + ",\n".join(modules) + "\n}\n"


if __name__ == "__main__":
    ROUTES_FILE.write_text(routes_text())
