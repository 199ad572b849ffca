"""MinIO from conda-forge, for runs with more objects than Moto can list quickly."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

import httpx

from tests.servers.environments import install_from_conda
from tests.servers.storage import StorageServer


def installed() -> Path:
    """Returns the folder with its environment, which is fetched once."""
    return install_from_conda("minio", ["minio-server=2025.01.20.14.49.07"])


class MinioServer(StorageServer):
    """Keeps its objects in the folder."""

    def _command(self, folder: Path) -> list[str]:
        return [
            *("env", "MINIO_UPDATE=off", "MINIO_BROWSER=off", f"HOME={folder}"),
            f"MINIO_ROOT_USER={self.environment['AWS_ACCESS_KEY_ID']}",
            f"MINIO_ROOT_PASSWORD={self.environment['AWS_SECRET_ACCESS_KEY']}",
            *(f"{installed()}/env/bin/minio", "server", "--quiet", f"{folder}/objects"),
            f"--address={self.address}:{self.port}",
        ]

    def _is_ready(self) -> bool:
        with suppress(httpx.HTTPError):
            return httpx.get(f"{self.endpoint}/minio/health/cluster", trust_env=False).is_success
        return False


if __name__ == "__main__":
    installed()
