"""Opens the lake's files: on a disk, or in an object storage through PyArrow.

Credentials, endpoint and region of a storage are found as its own tools find them: in the
environment, a profile or a role. PyArrow does so itself, except for Azure's connection string.
"""

from __future__ import annotations

import functools
import os
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from typing import TypeVar
from urllib.parse import urlsplit

from pyarrow.fs import FileSystem, LocalFileSystem

_DISK = LocalFileSystem()
_LOCAL = "file://"
_AHEAD = 8
"""So many files on an object storage are read at once, because most of the time is waiting."""
_File = TypeVar("_File")
_Read = TypeVar("_Read")
_GOOGLE = "?retry_limit_seconds=60"
_OPTIONS = {"s3": "?allow_delayed_open=true", "gs": _GOOGLE, "gcs": _GOOGLE}
"""PyArrow would send three requests to S3 for each small file instead of one, and would try for 15
minutes to reach Google."""


def file_system(location: str) -> tuple[FileSystem, str]:
    """The file system of a path or URL, and the path in it."""
    scheme, is_url, place = location.partition("://")
    if not is_url or scheme == "file":
        return _DISK, location.removeprefix(_LOCAL)
    bucket, _, path = place.partition("/")
    files, root = _storage(scheme, bucket)
    return files, f"{root}/{path}"


def is_local(location: str) -> bool:
    """Whether a path or URL is on a disk."""
    return isinstance(file_system(location)[0], LocalFileSystem)


def each_read(
    read: Callable[[_File], _Read], files: Sequence[_File], location: str
) -> Iterator[_Read]:
    """What ``read`` finds in each file, in order. ``location`` is where one of them is."""
    yield from map(read, files) if is_local(location) else ahead(read, files, _AHEAD)


def ahead(do: Callable[[_File], _Read], work: Iterable[_File], most: int) -> Iterator[_Read]:
    """The results in order, with at most so many pieces of work in threads at once."""
    with ThreadPoolExecutor(most) as pool:
        coming = deque[Future[_Read]]()
        for piece in work:
            if len(coming) == most:
                yield coming.popleft().result()
            coming.append(pool.submit(do, piece))
        while coming:
            yield coming.popleft().result()


def sync(locations: Iterable[str]) -> None:
    """Syncs files and their folders to disk, before the files that they replace are removed.

    An object storage has them as soon as they are written.
    """
    paths = {file_system(location)[1] for location in locations if is_local(location)}
    for path in [*paths, *{os.path.dirname(path) for path in paths}]:
        descriptor = os.open(path, os.O_RDONLY)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)


@functools.cache
def _storage(scheme: str, bucket: str) -> tuple[FileSystem, str]:
    if scheme == "abfss":
        container, _, host = bucket.partition("@")
        parts = os.environ.get("AZURE_STORAGE_CONNECTION_STRING", "").split(";")
        connection = dict(part.partition("=")[::2] for part in parts)
        if connection.get("AccountName") == host.partition(".")[0]:
            return _azure(connection), container
    files, root = FileSystem.from_uri(f"{scheme}://{bucket}{_OPTIONS.get(scheme, '')}")
    return files, root.rstrip("/")


def _azure(connection: Mapping[str, str]) -> FileSystem:
    """The account that the parts of Azure's connection string describe."""
    from pyarrow.fs import AzureFileSystem

    account, scheme = connection["AccountName"], connection.get("DefaultEndpointsProtocol", "https")
    domain = f"{account}.blob.{connection.get('EndpointSuffix', 'core.windows.net')}"
    address = urlsplit(connection.get("BlobEndpoint", f"{scheme}://{domain}"))
    blobs = address.netloc.removeprefix(account)  # PyArrow puts it before a domain's first dot
    return AzureFileSystem(
        account,
        account_key=connection.get("AccountKey"),
        blob_storage_authority=blobs,
        blob_storage_scheme=address.scheme,
        dfs_storage_authority=blobs.replace(".blob.", ".dfs."),
        dfs_storage_scheme=address.scheme,
    )
