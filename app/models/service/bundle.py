"""The file with which a model version travels: a signed record, and the artifacts it names."""

from __future__ import annotations

import shutil
import zipfile
import zlib
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from pathlib import Path, PurePosixPath
from typing import Any, TypedDict

import orjson

from tondo.app.access.signing import Signature, sign
from tondo.app.errors import BadInput, DamagedData, TondoError
from tondo.training.package.digest import files_of

FORMAT = 1
MOST_BYTES = 20_000_000_000
"""The most that a file may contain; so much disk space is needed to read it."""
_MOST_RECORD_BYTES = 50_000_000
_RECORD, _SIGNATURE = "tondo-version.json", "signature.json"
_PURPOSE = b"tondo model version\n"
"""Is signed too, so that no signature can be used for something else."""
_SUFFIX = ".tondo"
"""What the names of such files should end with."""
_START = b"PK\x03\x04"
_AGAIN = "Export the version again, and compare the files' checksums after copying."
_COMPRESSED = (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED)
_DAMAGE = (zipfile.BadZipFile, zlib.error, EOFError, KeyError, RuntimeError, ValueError)


class BundleRecord(TypedDict):
    """A version in the registry's format, and why its gates held it, if they did."""

    version: dict[str, Any]
    held: str


class _SignedRecord(BundleRecord):
    format: int
    files: dict[str, int]


@dataclass(frozen=True, slots=True)
class Bundle:
    """A file whose signature fits; ``record`` is what was signed."""

    record: _SignedRecord
    signer: str
    _archive: zipfile.ZipFile

    def extract(self, folder: Path) -> None:
        """Writes the files that the record lists, and no others, below an empty folder."""
        sizes = self.record["files"]
        if sum(sizes.values()) > MOST_BYTES:
            raise BadInput(f"it contains more than {MOST_BYTES / 1e9:.0f} GB")
        for name, size in sizes.items():
            if not _is_below(name) or self._archive.getinfo(name).file_size != size:
                raise DamagedData(f"{name!r} in it is not what was signed")
            place = folder / name
            place.parent.mkdir(parents=True, exist_ok=True)
            with self._archive.open(name) as source, place.open("xb") as target:
                shutil.copyfileobj(source, target)


def is_bundle(file: Path) -> bool:
    """Whether ``write_bundle`` wrote a file, by its name or content; it may be damaged since."""
    if file.suffix == _SUFFIX:
        return True
    if not file.is_file():
        return False
    try:
        with zipfile.ZipFile(file) as archive:
            return _RECORD in archive.namelist()
    except _DAMAGE:
        with file.open("rb") as start:
            return start.read(len(_START)) == _START


def write_bundle(file: Path, record: BundleRecord, artifacts: Mapping[str, Path], key: Path) -> str:
    """Writes a record and artifacts, each under a name, and signs them with the key at ``key``.

    The record must contain the digests of the artifacts. Returns the public key.
    """
    files = dict[str, Path]()
    for name, artifact in artifacts.items():
        if artifact.is_file():
            files[name] = artifact
        else:
            paths = files_of(artifact)
            files |= {f"{name}/{path.relative_to(artifact).as_posix()}": path for path in paths}
    sizes = {name: path.stat().st_size for name, path in files.items()}
    content = orjson.dumps({"format": FORMAT, **record, "files": sizes})
    signature = sign(key, _PURPOSE + content)
    with zipfile.ZipFile(file, "w", zipfile.ZIP_DEFLATED) as archive:
        archive.writestr(_RECORD, content)
        archive.writestr(_SIGNATURE, orjson.dumps(asdict(signature)))
        for name, path in files.items():
            archive.write(path, name)
    return signature.key


@contextmanager
def open_bundle(file: Path) -> Iterator[Bundle]:
    """Opens a file after checking its signature, but not whose it is.

    Errors, also those from inside the block, name the file. Raises BadInput for an unsigned file,
    DamagedData for an altered one.
    """
    try:
        with zipfile.ZipFile(file) as archive:
            yield _opened(archive)
    except TondoError as error:
        raise type(error)(f"{file.name} was rejected: {error.what}", error.hint) from None
    except _DAMAGE as error:
        raise DamagedData(f"{file.name} was rejected: it is damaged ({error})", _AGAIN) from None


def _opened(archive: zipfile.ZipFile) -> Bundle:
    if any(each.compress_type not in _COMPRESSED for each in archive.infolist()):
        raise DamagedData("it is compressed in another way than tondo models export does", _AGAIN)
    if _SIGNATURE not in archive.namelist():
        raise BadInput("it is not signed", "Write it with tondo models export.")
    content = _read(archive, _RECORD)
    try:
        signature = Signature(**orjson.loads(_read(archive, _SIGNATURE)))
        is_signed = signature.fits(_PURPOSE + content)
    except (TypeError, ValueError):
        is_signed = False
    if not is_signed:
        raise DamagedData("it was altered after it was signed", _AGAIN)
    record: _SignedRecord = orjson.loads(content)
    if record["format"] != FORMAT:
        raise BadInput(f"its format is {record['format']}, not {FORMAT}", "Upgrade Tondo.")
    return Bundle(record, signature.key, archive)


def _read(archive: zipfile.ZipFile, name: str) -> bytes:
    if archive.getinfo(name).file_size > _MOST_RECORD_BYTES:
        raise BadInput(f"{name} in it is larger than {_MOST_RECORD_BYTES / 1e6:.0f} MB")
    return archive.read(name)


def _is_below(name: str) -> bool:
    """Whether a relative path stays below the folder that it starts from."""
    path = PurePosixPath(name)
    is_plain = path.as_posix() == name and bool(path.parts)
    return is_plain and not path.is_absolute() and ".." not in path.parts
