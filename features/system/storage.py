"""A folder on object storage, such as S3.

A new object becomes visible only when it is fully written. Azure first creates an empty object,
which remains if the writer is killed. A replaced object retains its old content until the write
completes. This module never renames, appends or locks.

Streams pass ``compression=None``, since PyArrow otherwise chooses a codec by the file name.
"""

from __future__ import annotations

import secrets
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from datetime import datetime
from functools import cache, partial
from pathlib import Path

from pyarrow import ArrowException, NativeFile
from pyarrow.fs import FileInfo, FileSelector, FileSystem, FileType, LocalFileSystem

from tondo.features.errors import Unavailable
from tondo.features.system.lake_files import resolve_file_system

_MAX_CONCURRENT_COPIES = 8
_CHUNK_BYTES = 8 << 20
_MAX_RETRIES = 3
_RETRYABLE_ERROR = "Failed to flush response stream"


@dataclass(frozen=True, slots=True)
class Storage:
    """A folder in an object store or file system. Object names are relative to ``root``.

    Every method raises Unavailable if the storage is unreachable or rejects the request.
    """

    files: FileSystem
    root: str

    def at(self, *names: str) -> Storage:
        """Returns a subfolder, which need not exist."""
        return replace(self, root="/".join((self.root, *names)))

    def read(self, name: str) -> bytes | None:
        """Returns an object's content, or None if it does not exist."""

        def read_bytes() -> bytes:
            with self.files.open_input_stream(f"{self.root}/{name}", compression=None) as file:
                return bytes(file.read())

        with self._translate_errors():
            try:
                return _retry_read(read_bytes)
            except FileNotFoundError:
                return None

    def write(self, name: str, data: bytes) -> None:
        """Writes a new object."""
        with self._translate_errors(), open_new_file(self.files, f"{self.root}/{name}") as file:
            file.write(data)

    def replace(self, name: str, data: bytes) -> None:
        """Creates or atomically overwrites an object."""
        with self._translate_errors():
            replace_object(self.files, f"{self.root}/{name}", data)

    def found(self) -> list[FileInfo]:
        """Lists all objects in this folder recursively, in no particular order."""
        with self._translate_errors():
            selector = FileSelector(self.root, allow_not_found=True, recursive=True)
            return [file for file in self.files.get_file_info(selector) if file.is_file]

    def object_sizes(self) -> dict[str, int]:
        """Returns each object's size in bytes, by base name."""
        return {file.base_name: file.size for file in self.found()}

    def remove(self, name: str) -> None:
        """Removes an object, or a folder and its contents, if it exists."""
        with self._translate_errors(), suppress(FileNotFoundError):
            delete = self.files.delete_dir if self._is_folder(name) else self.files.delete_file
            delete(f"{self.root}/{name}")

    def clear(self, before: datetime | None = None) -> None:
        """Removes this folder and its contents, or only the objects older than ``before``."""
        with self._translate_errors(), suppress(FileNotFoundError):
            if before is None:
                self.files.delete_dir(self.root)
                return
            for file in self.found():
                if file.mtime < before:
                    self.files.delete_file(file.path)

    def upload(self, source: Path, name: str) -> None:
        """Uploads a file or folder, and returns once every object is complete.

        An interrupted upload can leave some objects behind.
        """
        with self._translate_errors():
            copy_recursive(LocalFileSystem(), str(source), self.files, f"{self.root}/{name}")

    def download(self, name: str, destination: Path) -> None:
        """Downloads an object or folder to a new path. A missing object is not an error."""
        with self._translate_errors(), suppress(FileNotFoundError):
            if self._is_folder(name):
                destination.mkdir()
            copy_recursive(self.files, f"{self.root}/{name}", LocalFileSystem(), str(destination))

    def _is_folder(self, name: str) -> bool:
        return bool(self.files.get_file_info(f"{self.root}/{name}").type == FileType.Directory)

    @contextmanager
    def _translate_errors(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise Unavailable(
                f"cannot access storage at {self.root}: {str(error).splitlines()[0]}",
                "Check the network, the credentials and the address, then try again. Partially "
                "written data is never read.",
            ) from error


@contextmanager
def open_new_file(filesystem: FileSystem, path: str) -> Iterator[NativeFile]:
    """Opens a new file for writing. Raises OSError on exit unless it was stored completely."""
    stream = filesystem.open_output_stream(path, compression=None)
    try:
        yield stream
        size = stream.tell()
    except BaseException as error:
        if isinstance(error, ValueError) and stream.closed:
            # This is the GCS client's only indication that the server aborted the upload.
            raise OSError(f"incomplete upload to {path}") from error
        # PyArrow cannot abort an upload, and completes it when the stream is garbage collected.
        with suppress(OSError, ArrowException):
            stream.close()
            filesystem.delete_file(path)
        raise
    stream.close()
    stored_size = filesystem.get_file_info(path).size
    if stored_size != size:
        raise OSError(f"size mismatch for {path}: expected {size} bytes, got {stored_size or 0}")


def replace_object(filesystem: FileSystem, path: str, data: bytes) -> None:
    """Replaces an object through a temporary copy, so a failure leaves the old content intact."""
    temp_path = f"{path}.{secrets.token_hex(8)}.part"
    with open_new_file(filesystem, temp_path) as stream:
        stream.write(data)
    try:
        filesystem.copy_file(temp_path, path)
    finally:
        with suppress(OSError):
            filesystem.delete_file(temp_path)


def copy_recursive(source_fs: FileSystem, source: str, target_fs: FileSystem, target: str) -> None:
    """Copies a file or a folder recursively. Raises OSError if any copy is incomplete.

    PyArrow's ``copy_files`` does not report uploads that failed.
    """
    info = source_fs.get_file_info(source)
    if info.type == FileType.NotFound:
        raise FileNotFoundError(source)
    files = (
        [info] if info.is_file else source_fs.get_file_info(FileSelector(source, recursive=True))
    )

    def copy_file(file: FileInfo) -> None:
        target_path = f"{target}{file.path.removeprefix(info.path)}"
        if isinstance(target_fs, LocalFileSystem):
            target_fs.create_dir(target_path.rpartition("/")[0])
        with (
            source_fs.open_input_stream(file.path, compression=None) as reader,
            open_new_file(target_fs, target_path) as sink,
        ):
            while chunk := reader.read(_CHUNK_BYTES):
                sink.write(chunk)
            if sink.tell() != file.size:
                raise OSError(
                    f"size mismatch for {file.path}: expected {file.size} bytes, got {sink.tell()}"
                )

    with ThreadPoolExecutor(_MAX_CONCURRENT_COPIES) as pool:
        copy_tasks = (partial(copy_file, file) for file in files if file.is_file)
        list(pool.map(_retry_read, copy_tasks))


def _retry_read[Result](read: Callable[[], Result]) -> Result:
    """Retries a read that the S3 client abandoned without retrying.

    This happens when S3's throttling response is larger than the requested range.
    """
    for _ in range(_MAX_RETRIES):
        try:
            return read()
        except OSError as error:
            if _RETRYABLE_ERROR not in str(error):
                raise
    return read()


def local_storage(path: Path) -> Storage:
    """Returns a Storage backed by a local folder."""
    return Storage(LocalFileSystem(), str(path.absolute()))


@cache
def open_storage(url: str) -> Storage:
    """Opens a storage URL such as ``s3://bucket/folder``. The result is cached per process.

    Credentials, region and endpoint come from the provider's standard configuration.
    """
    try:
        filesystem, root = resolve_file_system(url)
    except (OSError, ValueError) as error:
        raise Unavailable(
            f"{url} cannot be opened: {error}", "Check storage.url, or the address that you passed."
        ) from error
    return Storage(filesystem, root.rstrip("/"))
