"""Opens lake files on local disk or in object storage, through PyArrow.

Credentials, endpoint and region come from the provider's usual sources: the environment, a profile
or a role. PyArrow handles all of these except a profile's endpoint and Azure's connection string.
"""

from __future__ import annotations

import functools
import os
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from urllib.parse import quote, urlsplit

from pyarrow.fs import FileSystem, LocalFileSystem

from tondo.features.system.files import sync_path
from tondo.features.system.s3_endpoint import s3_endpoint

_LOCAL_FS = LocalFileSystem()
_LOCAL_URL_PREFIX = "file://"
_MAX_CONCURRENT_READS = 8
"""The number of concurrent reads from object storage, where latency dominates."""
_GCS_OPTIONS = "?retry_limit_seconds=60"
_URI_OPTIONS_BY_SCHEME = {"s3": "?allow_delayed_open=true", "gs": _GCS_OPTIONS, "gcs": _GCS_OPTIONS}
"""PyArrow URI options that avoid extra S3 requests and 15-minute GCS retries."""


def resolve_file_system(location: str) -> tuple[FileSystem, str]:
    """Resolves a path or URL to a (file system, path) pair."""
    scheme, is_url, address = location.partition("://")
    if not is_url or scheme == "file":
        return _LOCAL_FS, location.removeprefix(_LOCAL_URL_PREFIX)
    bucket, _, path = address.partition("/")
    filesystem, root = _open_bucket(scheme, bucket)
    return filesystem, f"{root}/{path}"


def is_local(location: str) -> bool:
    """Whether a path or URL refers to the local file system."""
    return isinstance(resolve_file_system(location)[0], LocalFileSystem)


def read_with_prefetch[File, Result](
    read: Callable[[File], Result], files: Sequence[File], location: str
) -> Iterator[Result]:
    """Yields ``read(file)`` for each file in order, prefetching if ``location`` is remote."""
    yield from (
        map(read, files) if is_local(location) else prefetch_map(read, files, _MAX_CONCURRENT_READS)
    )


def prefetch_map[File, Result](
    function: Callable[[File], Result], items: Iterable[File], max_workers: int
) -> Iterator[Result]:
    """Maps a function over items in threads, in order, with a bounded number in flight."""
    with ThreadPoolExecutor(max_workers) as pool:
        futures = deque[Future[Result]]()
        for item in items:
            if len(futures) == max_workers:
                yield futures.popleft().result()
            futures.append(pool.submit(function, item))
        while futures:
            yield futures.popleft().result()


def fsync_files(locations: Iterable[str]) -> None:
    """Syncs files and their folders to disk, before the files that they replace are removed.

    Files in object storage are skipped, because they are durable once written.
    """
    paths = {resolve_file_system(location)[1] for location in locations if is_local(location)}
    for path in [*paths, *{os.path.dirname(path) for path in paths}]:
        sync_path(path)


@functools.cache
def _open_bucket(scheme: str, bucket: str) -> tuple[FileSystem, str]:
    if scheme == "abfss":
        container, _, host = bucket.partition("@")
        parts = os.environ.get("AZURE_STORAGE_CONNECTION_STRING", "").split(";")
        connection = dict(part.partition("=")[::2] for part in parts)
        if connection.get("AccountName") == host.partition(".")[0]:
            return _connect_azure(connection), container
    options = _URI_OPTIONS_BY_SCHEME.get(scheme, "")
    if scheme == "s3" and (endpoint := s3_endpoint()):
        options += f"&endpoint_override={quote(endpoint)}"
    filesystem, root = FileSystem.from_uri(f"{scheme}://{bucket}{options}")
    return filesystem, root.rstrip("/")


def _connect_azure(connection: Mapping[str, str]) -> FileSystem:
    """Creates an Azure file system from a parsed connection string."""
    from pyarrow.fs import AzureFileSystem

    account, scheme = connection["AccountName"], connection.get("DefaultEndpointsProtocol", "https")
    domain = f"{account}.blob.{connection.get('EndpointSuffix', 'core.windows.net')}"
    address = urlsplit(connection.get("BlobEndpoint", f"{scheme}://{domain}"))
    blob_authority = address.netloc.removeprefix(
        account
    )  # PyArrow puts it before a domain's first dot
    return AzureFileSystem(
        account,
        account_key=connection.get("AccountKey"),
        blob_storage_authority=blob_authority,
        blob_storage_scheme=address.scheme,
        dfs_storage_authority=blob_authority.replace(".blob.", ".dfs."),
        dfs_storage_scheme=address.scheme,
    )
