"""Detects the encoding of text files, and decodes them to UTF-8."""

from __future__ import annotations

import codecs
import io
import tempfile
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager

import pyarrow as pa

from tondo.features.errors import BadInput
from tondo.features.reading.files import DataFile

SAMPLE_BYTES = 1 << 20
_BYTE_ORDER_MARKS = (
    (codecs.BOM_UTF8, "utf-8"),
    (codecs.BOM_UTF32_LE, "utf-32"),
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)
_CONTEXT_BYTES = 16


def detect_encoding(file: DataFile, user_encoding: str | None) -> str:
    """Detects the encoding from a byte-order mark, falling back to ``user_encoding``, then UTF-8.

    UTF-16 without a mark is recognized by its zero bytes.
    """
    with open_bytes(file) as stream:
        start = stream.read(256)
    for bom, encoding in _BYTE_ORDER_MARKS:
        if start.startswith(bom):
            return encoding
    if user_encoding is not None:
        return user_encoding
    if len(start) >= 4 and start[1::2].count(0) > len(start) // 4:
        return "utf-16-le"
    return "utf-16-be" if len(start) >= 4 and start[::2].count(0) > len(start) // 4 else "utf-8"


def open_bytes(file: DataFile) -> pa.NativeFile:
    """Opens a file as a decompressed byte stream."""
    return pa.input_stream(str(file.path), compression=file.compression)


def open_text(file: DataFile, encoding: str) -> pa.NativeFile:
    """Opens a file as a stream transcoded to UTF-8."""
    stream = open_bytes(file)
    return stream if encoding == "utf-8" else pa.transcoding_input_stream(stream, encoding, "utf-8")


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
        with open_text(file, encoding) as text:
            lines = io.BufferedReader(text)
            temp_file.writelines(clean(lines) if clean else lines)
        temp_file.seek(0)
        with pa.OSFile(f"/dev/fd/{temp_file.fileno()}") as stream:
            yield stream


def read_sample(file: DataFile, encoding: str) -> str:
    """Decodes the file's first megabyte. Raises BadInput if the encoding is wrong."""
    try:
        with open_text(file, encoding) as stream:
            start = stream.read(SAMPLE_BYTES)
        decoder = codecs.getincrementaldecoder("utf-8")()
        return decoder.decode(start).removeprefix("\ufeff")
    except UnicodeDecodeError:
        raise encoding_error(file, encoding) from None


def encoding_error(file: DataFile, encoding: str) -> BadInput:
    """Builds an error for the first undecodable bytes, showing the line as Windows-1252."""
    decoder, line_number = codecs.getincrementaldecoder(encoding)(), 1
    with open_bytes(file) as stream:
        while chunk := stream.read(SAMPLE_BYTES):
            try:
                decoder.decode(chunk)
            except UnicodeDecodeError as error:
                bytes_before, bytes_after = error.object[: error.start], error.object[error.start :]
                location = f"{file.name}, line {line_number + bytes_before.count(10)}"
                decodable_text = error.object.decode(encoding, "replace").replace("\ufffd", "")
                if (
                    not decodable_text.isascii()
                ):  # other non-ASCII text decodes, so the encoding is right
                    message = f"{location}: invalid byte sequence"
                    return BadInput(message, "Correct that line and save the file again.")
                excerpt = (
                    bytes_before.rpartition(b"\n")[2][-_CONTEXT_BYTES:]
                    + bytes_after.partition(b"\n")[0][:_CONTEXT_BYTES]
                )
                return BadInput(
                    f"{location}: not valid {encoding.upper()}",
                    f"If the text should read {excerpt.decode('cp1252', 'replace').strip()!r}, "
                    "add --encoding cp1252. Otherwise, specify the file's encoding or save it "
                    "as UTF-8.",
                )
            line_number += chunk.count(10)
    return BadInput(f"{file.name} is not valid {encoding}", "Specify its encoding with --encoding.")
