"""dbt with DuckDB, in an environment of its own, because it needs an older protobuf."""

from __future__ import annotations

import hashlib
from pathlib import Path

from tests.servers import maven
from tests.servers.environments import install_environment

_LOCK = "tests/servers/dbt.lock"


def installed() -> Path:
    """Returns the ``dbt`` program, and fetches it if it is missing."""
    version = hashlib.sha256((maven.ROOT / _LOCK).read_bytes()).hexdigest()[:8]
    folder = maven.place("dbt", version).absolute()
    return (
        install_environment("dbt", folder, f"--no-deps --only-binary :all: -r {_LOCK}")
        / "bin"
        / "dbt"
    )


if __name__ == "__main__":
    print(installed())
