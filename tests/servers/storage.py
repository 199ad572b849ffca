"""An object storage with the S3 protocol, of the tests' own."""

from __future__ import annotations

import socket
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from pyarrow.fs import S3FileSystem

from tests.servers.process import ServerProcess
from tests.support.ports import free_port

_START_SECONDS = 60
_KEY, _SECRET, _REGION = "made-key", "made-secret", "us-east-1"


class StorageServer:
    """Moto; its data are in memory and end with it."""

    def __init__(self, folder: Path, address: str = "127.0.0.1") -> None:
        self.address, self.port = address, free_port()
        self.process = ServerProcess(self._command(folder), folder / "storage.log", folder)

    def _command(self, folder: Path) -> list[str]:
        return [sys.executable, "-m", "moto.server", "-H", self.address, "-p", str(self.port)]

    @property
    def endpoint(self) -> str:
        """Where it listens."""
        return f"http://{self.address}:{self.port}"

    @property
    def environment(self) -> dict[str, str]:
        """The variables by which AWS's own tools, and Tondo, find it and sign their requests."""
        return {
            "AWS_ENDPOINT_URL": self.endpoint,
            "AWS_ACCESS_KEY_ID": _KEY,
            "AWS_SECRET_ACCESS_KEY": _SECRET,
            "AWS_REGION": _REGION,
            "AWS_DEFAULT_REGION": _REGION,
            "AWS_EC2_METADATA_DISABLED": "true",
        }

    def files(self) -> S3FileSystem:
        """Its content."""
        return S3FileSystem(
            access_key=_KEY,
            secret_key=_SECRET,
            region=_REGION,
            endpoint_override=self.endpoint,
            allow_bucket_creation=True,
        )

    def bucket(self, name: str) -> str:
        """Creates an empty bucket and returns its address."""
        self.files().create_dir(name)
        return f"s3://{name}"

    def _is_ready(self) -> bool:
        with suppress(OSError), socket.create_connection((self.address, self.port), timeout=1):
            return True
        return False

    def start(self) -> None:
        """Starts it, empty."""
        self.process.start(self._is_ready, _START_SECONDS)


@contextmanager
def storage_server(
    folder: Path, address: str = "127.0.0.1", kind: type[StorageServer] = StorageServer
) -> Iterator[StorageServer]:
    """A running object storage, gone afterwards."""
    server = kind(folder, address)
    server.start()
    try:
        yield server
    finally:
        server.process.kill()
