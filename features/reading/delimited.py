"""Reads CSV and other delimited files exported by spreadsheets and databases."""

from __future__ import annotations

import csv as python_csv
import io
import itertools
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cache, partial

import pyarrow as pa
import pyarrow.csv as csv

from tondo.features.errors import BadInput
from tondo.features.reading.encodings import (
    encoding_error,
    open_native_text_stream,
    open_text,
    read_sample,
    text_encoding,
)
from tondo.features.reading.extra_rows import ExtraRow, classify_line
from tondo.features.reading.files import DataFile
from tondo.features.reading.format import Format
from tondo.features.reading.layout import TextTableReader, detect_layout
from tondo.features.reading.limits import MAX_ROW_BYTES, long_row_error
from tondo.features.reading.piece import FileBatch
from tondo.features.reading.quotes import check_quotes
from tondo.features.values.dtypes import DType

_BLOCK_BYTES = MAX_ROW_BYTES
_NULL_MARKERS = ["", "\\N"]
_PYTHON_BATCH_SIZE = 50_000
_FIELD_COUNT_ERROR_PATTERN = re.compile(
    r"Row #(?P<row>\d+): Expected \d+ columns, got (?P<fields>\d+)"
)
LineFilter = Callable[[Iterable[bytes]], Iterable[bytes]]


class _FieldCountError(BadInput):
    """Raised when a line's field count differs from the header's."""


@dataclass(frozen=True, slots=True)
class DelimitedRows(TextTableReader):
    """Reads a CSV or other delimited text file."""

    encoding: str = field(kw_only=True)

    @classmethod
    def open(cls, file: DataFile, format: Format, columns: Mapping[str, DType]) -> DelimitedRows:
        """Detects the layout. Raises BadInput for an empty file or an unexpected encoding."""
        encoding = text_encoding(file, format.encoding)
        sample = read_sample(file, encoding)
        if not sample.strip():
            raise BadInput(f"{file.name} is empty", "Check that the file was written completely.")
        layout = detect_layout(sample, columns, format.decimal)
        return cls(file, layout.names, layout.names, layout=layout, encoding=encoding)

    def read_batches(
        self, names: Sequence[str], groups: Sequence[int] | None = None
    ) -> Iterator[FileBatch]:
        """Yields the named columns in batches.

        Raises BadInput for stray quotes. Large files are checked only after the last batch.
        """
        check_quotes_once = cache(partial(check_quotes, self.file, self.encoding, self.layout))
        # A preview of a large file should not have to wait until all of it is checked.
        fits_in_one_block = self.file.path.stat().st_size <= _BLOCK_BYTES
        remarks = check_quotes_once() if fits_in_one_block else ()
        skipped_rows: list[ExtraRow] = []
        first_row = 1
        try:
            for columns in self._read_column_batches(names, skipped_rows):
                batch = self.build_batch(names, columns, first_row, skipped_rows)
                yield replace(batch, remarks=(*remarks, *batch.remarks))
                first_row, remarks = first_row + len(columns[0]), ()
                skipped_rows.clear()
        except BadInput, pa.ArrowInvalid, python_csv.Error:
            check_quotes_once()  # a stray quote is the more useful explanation
            raise
        if remarks := remarks if fits_in_one_block else check_quotes_once():
            columns = [pa.array([], pa.string()) for _ in names]
            yield FileBatch(dict(zip(names, columns, strict=True)), 0, first_row, remarks=remarks)

    def _read_column_batches(
        self, names: Sequence[str], skipped_rows: list[ExtraRow]
    ) -> Iterator[list[pa.Array]]:
        """Yields batches of all columns.

        Skipped note and total lines are added to ``skipped_rows``.
        """
        read_batches, rows_read = (
            self._read_with_python if self.layout.spaced else self._read_with_arrow,
            0,
        )
        try:
            for columns in read_batches(names, None):
                yield columns
                rows_read += len(columns[0])
        except _FieldCountError:
            # Looking at every line is slow, so it is only done for the files that need it.
            try:
                for columns in read_batches(names, partial(self._blank_out_notes, skipped_rows)):
                    if rows_read < len(columns[0]):
                        yield [column[rows_read:] for column in columns]
                    rows_read = max(0, rows_read - len(columns[0]))
            except _FieldCountError as error:
                raise BadInput(error.what, error.hint) from None

    def _blank_out_notes(
        self, skipped_rows: list[ExtraRow], lines: Iterable[bytes]
    ) -> Iterator[bytes]:
        """Substitutes empty rows for note and total lines that have the wrong field count."""
        separator = self.layout.separator
        empty_line = f"{separator * (len(self.names) - 1)}\n".encode()
        pending_lines: list[tuple[int, bytes, list[str]]] = []

        def flush_pending(*, is_at_end: bool) -> Iterator[bytes]:
            for line_number, line, cells in pending_lines:
                text = next(filter(None, map(str.strip, cells)), "")
                # A last line without its end may be what is left of a row.
                is_complete_line = is_at_end and line.endswith(b"\n")
                if text and (kind := classify_line(cells, is_at_end=is_complete_line)):
                    skipped_rows.append(ExtraRow(f"line {line_number}", kind, text))
                    yield empty_line
                else:
                    yield line
            pending_lines.clear()

        is_quoted = False
        for line_number, line in enumerate(lines, 1):
            was_quoted, is_quoted = is_quoted, is_quoted ^ self._toggles_quotes(line)
            if line_number > self.layout.lines and not (was_quoted or is_quoted):
                text = line.decode(errors="replace").replace("\r", "")
                cells = next(python_csv.reader([text], delimiter=separator), [])
                if len(cells) != len(self.names):
                    pending_lines.append((line_number, line, cells))
                    continue
            yield from flush_pending(is_at_end=False)
            yield line
        yield from flush_pending(is_at_end=True)

    def _toggles_quotes(self, line: bytes) -> bool:
        return (line.count(b'"') - line.count(b'\\"') * self.layout.escaped) % 2 == 1

    def _read_with_arrow(
        self, names: Sequence[str], line_filter: LineFilter | None
    ) -> Iterator[list[pa.Array]]:
        columns = [str(index) for index in range(len(self.names))]
        # Other columns only help to recognize totals, so their encoding does not matter.
        read_names = set(names)
        types = [pa.string() if name in read_names else pa.binary() for name in self.names]
        options = csv.ConvertOptions(
            column_types=dict(zip(columns, types, strict=True)),
            null_values=_NULL_MARKERS,
            strings_can_be_null=True,
            quoted_strings_can_be_null=False,
        )
        read_options = csv.ReadOptions(
            use_threads=False,
            block_size=_BLOCK_BYTES,
            column_names=columns,
            skip_rows=self.layout.lines,
        )
        parse_options = csv.ParseOptions(
            delimiter=self.layout.separator,
            escape_char="\\" if self.layout.escaped else False,
            newlines_in_values=True,
        )
        if self.layout.has_blank or self.layout.escaped:
            line_filter = partial(self._clean_lines, line_filter or iter)
        try:
            with open_native_text_stream(self.file, self.encoding, line_filter) as text:
                for batch in csv.open_csv(text, read_options, parse_options, options):
                    yield list(batch.columns)
        except (pa.ArrowInvalid, OSError, UnicodeError) as error:
            if "Empty CSV file" not in str(error):
                raise self._translate_error(error) from None

    def _clean_lines(self, preprocess: LineFilter, lines: Iterable[bytes]) -> Iterator[bytes]:
        """Removes whitespace-only lines, except above the header and inside quotes.

        In backslash-escaped files, also removes ``\\N`` (null), which Arrow would read as N.
        """
        separator = re.escape(self.layout.separator).encode()
        null_pattern = re.compile(
            rb"(?:^|(?<=" + separator + rb"))\\N(?=" + separator + rb"|\r?\n|$)"
        )
        is_quoted = False
        for line_number, line in enumerate(preprocess(lines)):
            must_keep = line_number < self.layout.lines or is_quoted
            if must_keep or line.strip(b" \r\n") or not line.startswith(b" "):
                yield null_pattern.sub(b"", line) if self.layout.escaped else line
            is_quoted ^= self._toggles_quotes(line)

    def _read_with_python(
        self, names: Sequence[str], line_filter: LineFilter | None
    ) -> Iterator[list[pa.Array]]:
        """Reads the file row by row with Python's csv module.

        This is needed when separators are followed by spaces, which Arrow does not skip.
        """
        indices = range(len(self.names))
        open_stream = (
            partial(open_native_text_stream, clean=line_filter) if line_filter else open_text
        )
        with open_stream(self.file, self.encoding) as text:
            lines = io.TextIOWrapper(io.BufferedReader(text), "utf-8", newline="")
            for _ in range(self.layout.lines):
                lines.readline()
            table = python_csv.reader(lines, delimiter=self.layout.separator, skipinitialspace=True)
            valid_rows = (
                self._validate_field_count(row_number, cells)
                for row_number, cells in enumerate(table, 1)
                if cells
            )
            try:
                while rows := list(itertools.islice(valid_rows, _PYTHON_BATCH_SIZE)):
                    yield [pa.array([row[p] or None for row in rows], pa.string()) for p in indices]
            except UnicodeError as error:
                raise self._translate_error(error) from None

    def _validate_field_count(self, row_number: int, cells: list[str]) -> list[str]:
        if len(cells) != len(self.names):
            raise _field_count_error(self, row_number, len(cells))
        return cells

    def _translate_error(self, error: Exception) -> Exception:
        """Translates a parser error into BadInput if its cause is recognized."""
        if isinstance(error, UnicodeError) or "invalid UTF8" in str(error):
            return encoding_error(self.file, self.encoding)
        if "straddling object" in str(error):
            return long_row_error(self.file.name)
        if match := _FIELD_COUNT_ERROR_PATTERN.search(str(error)):
            row, fields = int(match["row"]) - self.layout.lines, int(match["fields"])
            return _field_count_error(self, row, fields)
        return error


def _field_count_error(reader: DelimitedRows, row: int, field_count: int) -> BadInput:
    count_label = "1 field" if field_count == 1 else f"{field_count} fields"
    return _FieldCountError(
        f"{reader.file.name}, row {row}: found {count_label}, expected {len(reader.names)}",
        "Quote values that contain the separator, and remove any lines that are not data.",
    )
