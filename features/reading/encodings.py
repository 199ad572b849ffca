"""Opens text files as UTF-8, within the limits of line length and expansion."""

from __future__ import annotations

import codecs
import io
import json
import tempfile
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from typing import Any

import pyarrow as pa

from tondo.features.errors import BadInput
from tondo.features.reading import limits
from tondo.features.reading.files import DataFile

SAMPLE_BYTES = limits.MIB
_CONTEXT_BYTES = 16


def text_encoding(file: DataFile, declared: str | None) -> str:
    """Returns the encoding that a byte-order mark names, or else ``declared``, or else Unicode."""
    with open_bytes(file) as stream:
        encoding = json.detect_encoding(stream.read(4))  # its rules hold for any Unicode text
    has_mark = encoding in ("utf-8-sig", "utf-16", "utf-32")
    return encoding.removesuffix("-sig") if has_mark or declared is None else declared


def open_bytes(file: DataFile) -> pa.NativeFile:
    """Opens a file as a decompressed byte stream."""
    return pa.input_stream(str(file.path), compression=file.compression)


def open_text(file: DataFile, encoding: str, *, has_lines: bool = True) -> io.BufferedReader:
    """Opens a file as UTF-8. Reading raises BadInput once the text exceeds a limit.

    Without ``has_lines``, the caller has to limit the length of a row.
    """
    stream = pa.transcoding_input_stream(open_bytes(file), encoding, "utf-8")
    return io.BufferedReader(_LimitedText(file, stream, has_lines), limits.MIB)


class _LimitedText(io.RawIOBase):
    def __init__(self, file: DataFile, stream: pa.NativeFile, has_lines: bool) -> None:
        self._name, self._stream, self._has_lines = file.name, stream, has_lines
        self._bytes_left = limits.unpacked_limit(file.path.stat().st_size)
        self._line_bytes = 0

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        data = self._stream.read(min(len(buffer), limits.MIB))
        self._bytes_left -= len(data)
        if self._bytes_left < 0:
            raise limits.expansion_error(self._name)
        line_start = max(data.rfind(b"\n"), data.rfind(b"\r")) + 1
        self._line_bytes = len(data) - line_start + (0 if line_start else self._line_bytes)
        if self._has_lines and self._line_bytes > limits.MAX_ROW_BYTES:
            raise limits.long_row_error(self._name)
        buffer[: len(data)] = data
        return len(data)

    def close(self) -> None:
        self._stream.close()
        super().close()


@contextmanager
def open_native_text_stream(
    file: DataFile, encoding: str, clean: Callable[[Iterable[bytes]], Iterable[bytes]] | None
) -> Iterator[pa.NativeFile]:
    """Opens a text file as a native Arrow stream, using a temporary copy if necessary.

    Python-backed streams are avoided because Arrow aborts if a background thread calls into Python
    during interpreter shutdown. ``clean`` preprocesses the lines of the copy.
    """
    if encoding == "utf-8" and clean is None:
        with open_bytes(file) as stream:
            yield stream
        return
    with tempfile.TemporaryFile() as temp_file:  # without a name, so that nothing is left behind
        with open_text(file, encoding) as lines:
            temp_file.writelines(clean(lines) if clean else lines)
        temp_file.seek(0)
        with pa.OSFile(f"/dev/fd/{temp_file.fileno()}") as stream:
            yield stream


def read_sample(file: DataFile, encoding: str) -> str:
    """Decodes the file's first megabyte. Raises BadInput for a wrong encoding or a huge header."""
    try:
        with open_text(file, encoding) as stream:
            start = stream.read(SAMPLE_BYTES)
        sample = codecs.getincrementaldecoder("utf-8-sig")().decode(start)
    except UnicodeError:
        raise encoding_error(file, encoding) from None
    if len(start) == SAMPLE_BYTES and "\n" not in sample and "\r" not in sample:
        raise BadInput(
            f"{file.name} has no line break in its first MiB",
            "Write a header and then one row per line.",
        )
    return sample


def encoding_error(file: DataFile, encoding: str) -> BadInput:
    """Builds an error for the first undecodable bytes, showing the line as Windows-1252."""
    decoder, line_number = codecs.getincrementaldecoder(encoding)(), 1
    with open_bytes(file) as stream:
        while chunk := stream.read(SAMPLE_BYTES):
            try:
                decoder.decode(chunk)
            except UnicodeDecodeError as error:
                before, after = error.object[: error.start], error.object[error.start :]
                excerpt = (
                    before.rpartition(b"\n")[2][-_CONTEXT_BYTES:]
                    + after.partition(b"\n")[0][:_CONTEXT_BYTES]
                )
                line_number += before.count(b"\n")
                return BadInput(
                    f"{file.name}, line {line_number}: not valid {encoding.upper()}",
                    f"If the text should read {excerpt.decode('cp1252', 'replace').strip()!r}, "
                    "add --encoding cp1252. Otherwise, specify the file's encoding or correct "
                    "that line.",
                )
            except UnicodeError:  # UTF-16 without its byte-order mark
                break
            line_number += chunk.count(b"\n")
    return BadInput(f"{file.name} is not valid {encoding}", "Specify its encoding with --encoding.")
