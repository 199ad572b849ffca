"""A folder on object storage, such as S3.

A new object appears as a whole, once all of it is written; on Azure there is an empty one before,
which stays if the writer is killed. An object that is replaced has its old content until then.
Nothing here renames, appends or locks.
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
from typing import TypeVar

from pyarrow import ArrowException, NativeFile
from pyarrow.fs import FileInfo, FileSelector, FileSystem, FileType, LocalFileSystem

from tondo.features.errors import Unavailable
from tondo.features.system.lake_files import file_system

_AT_ONCE = 8
_PIECE = 8 << 20
_REPEATS = 3
_TOO_LONG = "Failed to flush response stream"
_Read = TypeVar("_Read")


@dataclass(frozen=True, slots=True)
class Storage:
    """The folder ``root`` in ``files``. Names are relative to it, and may contain slashes.

    Every method raises Unavailable if the storage does not answer or refuses.
    """

    files: FileSystem
    root: str

    def at(self, *names: str) -> Storage:
        """A folder in this one, which need not exist."""
        return replace(self, root="/".join((self.root, *names)))

    def read(self, name: str) -> bytes | None:
        """The content of an object; None if there is none."""

        def content() -> bytes:
            with self.files.open_input_stream(f"{self.root}/{name}") as file:
                return bytes(file.read())

        with self._answering():
            try:
                return _repeated(content)
            except FileNotFoundError:
                return None

    def write(self, name: str, data: bytes) -> None:
        """Writes a new object."""
        with self._answering(), new_file(self.files, f"{self.root}/{name}") as file:
            file.write(data)

    def replace(self, name: str, data: bytes) -> None:
        """Writes an object that may exist. Readers see either the old content or the new."""
        with self._answering():
            replace_object(self.files, f"{self.root}/{name}", data)

    def found(self) -> list[FileInfo]:
        """All objects in this folder and below, in any order."""
        with self._answering():
            below = FileSelector(self.root, allow_not_found=True, recursive=True)
            return [file for file in self.files.get_file_info(below) if file.is_file]

    def sizes(self) -> dict[str, int]:
        """The bytes of each object, by the last part of its name."""
        return {file.base_name: file.size for file in self.found()}

    def remove(self, name: str) -> None:
        """Removes an object, or a folder with all that is in it, if it exists."""
        with self._answering(), suppress(FileNotFoundError):
            delete = self.files.delete_dir if self._is_folder(name) else self.files.delete_file
            delete(f"{self.root}/{name}")

    def clear(self, before: datetime | None = None) -> None:
        """Removes this folder with all that is in it, or only what was written before a time."""
        with self._answering(), suppress(FileNotFoundError):
            if before is None:
                self.files.delete_dir(self.root)
                return
            for file in self.found():
                if file.mtime < before:
                    self.files.delete_file(file.path)

    def upload(self, source: Path, name: str) -> None:
        """Copies a file or folder to new objects, and returns when all of them are whole.

        An interruption leaves some of them.
        """
        with self._answering():
            copy_all(LocalFileSystem(), str(source), self.files, f"{self.root}/{name}")

    def download(self, name: str, copy: Path) -> None:
        """Copies an object or folder to a new path; what is missing is left out."""
        with self._answering(), suppress(FileNotFoundError):
            if self._is_folder(name):
                copy.mkdir()
            copy_all(self.files, f"{self.root}/{name}", LocalFileSystem(), str(copy))

    def _is_folder(self, name: str) -> bool:
        return bool(self.files.get_file_info(f"{self.root}/{name}").type == FileType.Directory)

    @contextmanager
    def _answering(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise Unavailable(
                f"the storage at {self.root} failed: {str(error).splitlines()[0]}",
                "Check the network, the credentials and the address, then try again. Nothing reads "
                "what was stored in part.",
            ) from error


@contextmanager
def new_file(files: FileSystem, path: str) -> Iterator[NativeFile]:
    """A stream to a new file. When the block ends, all of it is there, or OSError is raised."""
    out = files.open_output_stream(path)
    try:
        yield out
        size = out.tell()
    except BaseException as error:
        if isinstance(error, ValueError) and out.closed:
            # All that Google's client says if the storage has ended an upload.
            raise OSError(f"{path} was not stored completely") from error
        # PyArrow can only complete a file, and does so at the latest when it forgets the stream.
        with suppress(OSError, ArrowException):
            out.close()
            files.delete_file(path)
        raise
    out.close()
    stored = files.get_file_info(path).size
    if stored != size:
        raise OSError(f"{path} has {stored or 0} bytes instead of {size}")


def replace_object(files: FileSystem, path: str, data: bytes) -> None:
    """Writes an object elsewhere and lets the storage copy it, so that a failure costs nothing."""
    part = f"{path}.{secrets.token_hex(8)}.part"
    with new_file(files, part) as out:
        out.write(data)
    try:
        files.copy_file(part, path)
    finally:
        with suppress(OSError):
            files.delete_file(part)


def copy_all(theirs: FileSystem, source: str, ours: FileSystem, target: str) -> None:
    """Copies a file, or all files in a folder and below. Raises OSError unless each one is whole.

    PyArrow's ``copy_files`` does not report uploads that failed.
    """
    info = theirs.get_file_info(source)
    if info.type == FileType.NotFound:
        raise FileNotFoundError(source)
    files = [info] if info.is_file else theirs.get_file_info(FileSelector(source, recursive=True))

    def copy_one(file: FileInfo) -> None:
        copy = f"{target}{file.path.removeprefix(info.path)}"
        if isinstance(ours, LocalFileSystem):
            ours.create_dir(copy.rpartition("/")[0])
        with theirs.open_input_stream(file.path) as content, new_file(ours, copy) as out:
            while piece := content.read(_PIECE):
                out.write(piece)
            if out.tell() != file.size:
                raise OSError(f"{file.path} had {out.tell()} bytes instead of {file.size}")

    with ThreadPoolExecutor(_AT_ONCE) as pool:
        copies = (partial(copy_one, file) for file in files if file.is_file)
        list(pool.map(_repeated, copies))


def _repeated(read: Callable[[], _Read]) -> _Read:
    """Repeats a read that the client of S3 has given up at once.

    It does so if S3 was busy and said that in more bytes than were to be read.
    """
    for _ in range(_REPEATS):
        try:
            return read()
        except OSError as error:
            if _TOO_LONG not in str(error):
                raise
    return read()


def folder_on_disk(path: Path) -> Storage:
    """A folder of a disk, for what also reads object storage."""
    return Storage(LocalFileSystem(), str(path.absolute()))


@cache
def open_storage(url: str) -> Storage:
    """The folder at an address such as ``s3://bucket/folder``, opened once in each process.

    Credentials, region and endpoint come from where the provider's own tools find them.
    """
    try:
        files, root = file_system(url)
    except (OSError, ValueError) as error:
        raise Unavailable(
            f"{url} cannot be opened: {error}", "Check storage.url, or the address that you gave."
        ) from error
    return Storage(files, root.rstrip("/"))
