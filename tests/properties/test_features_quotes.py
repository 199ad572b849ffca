"""Damaged quotes in CSV and TSV files, compared with Python's csv module in strict mode."""

from __future__ import annotations

import csv
import io
import tempfile
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tondo.features.errors import BadInput
from tondo.features.reading import delimited, quotes
from tondo.features.reading.files import data_file
from tondo.features.reading.format import Format
from tondo.features.reading.table import TypedRows

SCHEMA = {"key": "str", "left": "str", "right": "str"}


def read(text: str, block: int = 1 << 20, scanned: int = 1 << 20) -> tuple[list[list[str]], str]:
    """The rows of a text and the remarks, with these block sizes for parser and quote check."""
    with tempfile.TemporaryDirectory() as folder, pytest.MonkeyPatch.context() as patch:
        patch.setattr(delimited, "_BLOCK_BYTES", block)
        patch.setattr(quotes, "_BLOCK_BYTES", scanned)
        path = Path(folder, "rows.csv")
        path.write_bytes(text.encode())
        file = TypedRows.from_file(data_file(path), SCHEMA, Format())
        rows = [row for table in file.tables() for row in table.to_pylist()]
    return [[cell or "" for cell in row.values()] for row in rows], " ".join(
        map(str, file.remarks.messages())
    )


@st.composite
def damaged_texts(draw: st.DrawFn) -> tuple[str, str]:
    """A valid file in which up to two quotes were added or removed, and its separator."""
    separator, end = draw(st.sampled_from(",\t;")), draw(st.sampled_from(["\n", "\r\n"]))
    values = st.text(f'xé"\n{separator}', max_size=4)
    rows = draw(st.lists(st.tuples(values, values), min_size=1, max_size=14))
    out = io.StringIO()
    quoting = draw(st.sampled_from([csv.QUOTE_MINIMAL, csv.QUOTE_ALL]))
    writer = csv.writer(out, delimiter=separator, lineterminator=end, quoting=quoting)
    writer.writerows([f"k{number}", *row] for number, row in enumerate(rows))
    body = out.getvalue()
    for _ in range(draw(st.integers(0, 2))):
        starts = [at + 1 for at, char in enumerate(body) if char == separator]
        at = draw(st.sampled_from(starts) | st.integers(0, len(body) - len(end) - 1))
        body = body[:at] + (body[at + 1 :] if body[at] == '"' else '"' + body[at:])
    return separator.join(SCHEMA) + end + body.removesuffix(
        draw(st.sampled_from(["", end]))
    ), separator


@given(damaged_texts(), st.sampled_from([96, 1 << 20]), st.integers(1, 60))
def test_quotes_are_read_as_strict_csv_reads_them_or_reported(
    sample: tuple[str, str], block: int, scanned: int
) -> None:
    """Valid files give the same rows, and invalid ones an error or a remark, in any block size."""
    text, separator = sample
    try:
        lines = csv.reader(io.StringIO(text, newline=""), delimiter=separator, strict=True)
        expected, problem = [row for row in lines if row][1:], ""
    except csv.Error as error:
        expected, problem = [], str(error)
    try:
        rows, remarks = read(text, block, scanned)
    except BadInput as error:
        is_too_long = "straddl" in error.what  # a row that is longer than the tiny block
        assert problem or is_too_long or any(len(row) != len(SCHEMA) for row in expected)
        return
    assert "unexpected end" not in problem
    assert ("text follows a closing quote" in remarks) == bool(problem)
    assert problem or rows == expected or "skipped" in remarks
    assert read(text)[1].count("quote") == remarks.count("quote")


@pytest.mark.parametrize("block", [64, 1 << 20])
@pytest.mark.parametrize(
    ("text", "message"),
    [
        ('key,left,right\na,b,"open\n' + "c,d,e\n" * 40, "line 2: unterminated quoted value"),
        ("key,left,right\n" + "c,d,e\n" * 40 + 'a,b,"cut', "line 42: unterminated quoted value"),
        ('key,left,right\ra,b,c\ra,b,"open\rc,d,e\r', "line 3: unterminated quoted value"),
        ('key, left, right\na, b, "open\nc, d, e\n', "line 2: unterminated quoted value"),
        ('key,left,right,"note\na,b,c,d\n', "line 1: unterminated quoted value"),
        ('key,left,right\na,"5\\" x","b\\"\nc,d,e\n', "line 2: unterminated quoted value"),
        ('key\tleft\tright\na\tb\t"x\nc\td\te\nf\tg\t"y\n', "line 2: .* next quote on line 4"),
    ],
)
def test_a_quote_that_swallows_rows_is_refused(text: str, message: str, block: int) -> None:
    """The error names the line on which it was opened."""
    with pytest.raises(BadInput, match=message):
        read(text, block, 7)


def test_rows_between_two_matching_quotes_are_reported() -> None:
    """The file is valid, but the quotes may as well be ditto marks."""
    rows, remarks = read('key\tleft\tright\na\tb\t"\nc\td\te\nf\tg\t"\n')
    assert len(rows) == 1
    assert "line 2: a quoted value spans multiple" in remarks


def test_harmless_quotes_get_no_remark() -> None:
    """Inches, a byte-order mark before a quote, and a value of two lines are ordinary."""
    text = '\ufeff"key",left,right\na,5" pipe,a "b" c\nd,"two\nlines",e\n'
    assert read(text) == ([["a", '5" pipe', 'a "b" c'], ["d", "two\nlines", "e"]], "")
