"""Finds text constants that match no stored value because of case, spaces or a typing error."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from difflib import get_close_matches

import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.errors import NotFound, Unavailable
from tondo.features.joined import join_plan
from tondo.features.language.expressions import Call, Col, Expr, Lit
from tondo.features.offline.events import events_of
from tondo.features.offline.lake import Lake
from tondo.features.plan import ViewPlan

_SAMPLE_ROWS = 1_000_000
"""The search ends after so many rows without a similar value, so that joins stay fast."""
_MOST_CATEGORIES = 1_000
_LEAST_SIMILARITY = 0.85
"""One wrong letter in seven, or one missing letter in four."""


def text_constant_remarks(
    views: Iterable[ViewPlan], lake: Lake, snapshots: Mapping[str, int]
) -> Iterator[str]:
    """A remark for each constant that a column only has in another spelling."""
    for view in views:
        source = view.view.source
        if joined := join_plan(source, view.source_columns):
            yield from text_constant_remarks(joined.views, lake, snapshots)
        readers: dict[str, dict[str, str]] = {}
        for name, aggregation in view.aggregations.items():
            for expr in aggregation.expressions():
                for column, text in _comparisons(expr):
                    readers.setdefault(column, {}).setdefault(text, f"{view.role}:{name}")
        for column, features in readers.items():
            if column not in source.given_columns or source.table not in snapshots:
                continue
            with suppress(NotFound, Unavailable):  # a table outside may have changed meanwhile
                pieces = events_of(source, lake).pieces(snapshots[source.table], [column])
                for text, stored in _other_spellings(pieces, column, features).items():
                    yield (
                        f"{features[text]} compares {column} with {text!r}, which no row of "
                        f"{source.table} has, but some have {stored!r}. Spelling, case and spaces "
                        "must match exactly."
                    )


def _comparisons(expr: Expr) -> Iterator[tuple[str, str]]:
    """The columns that are tested for equality with a text, each with that text."""
    if not isinstance(expr, Call):
        return
    if expr.op in ("eq", "ne", "is_in"):
        texts = [a.value for a in expr.args if isinstance(a, Lit) and isinstance(a.value, str)]
        yield from ((a.name, text) for a in expr.args if isinstance(a, Col) for text in texts)
    for arg in expr.args:
        yield from _comparisons(arg)


def _other_spellings(
    pieces: Iterable[pa.Table], column: str, texts: Iterable[str]
) -> dict[str, str]:
    """A similar stored value for each of the texts that is not stored itself."""
    missing, similar, rows = set(texts), dict[str, str](), 0
    for piece in pieces:
        values = piece.column(column).unique().drop_null().cast(pa.string())
        missing = {text for text in missing if pc.index(values, text).as_py() < 0}
        normalized = _normalize(values)
        for text in sorted(missing - similar.keys()):
            index = pc.index(normalized, _normalize(pa.array([text]))[0]).as_py()
            if index >= 0:
                similar[text] = values[index].as_py()
            elif len(values) <= _MOST_CATEGORIES and (word := _similar_word(text, values)):
                similar[text] = word
        rows += piece.num_rows
        if not missing or (rows >= _SAMPLE_ROWS and missing.isdisjoint(similar)):
            break
    return {text: stored for text, stored in similar.items() if text in missing}


def _similar_word(text: str, values: pa.Array) -> str | None:
    """A value of which the text may be a misspelling. Codes with other digits are not."""
    digits = [*filter(str.isdigit, text)]
    words = [each for each in values.to_pylist() if [*filter(str.isdigit, each)] == digits]
    return next(iter(get_close_matches(text, words, n=1, cutoff=_LEAST_SIMILARITY)), None)


def _normalize(texts: pa.Array) -> pa.Array:
    return pc.replace_substring(pc.utf8_lower(pc.utf8_trim_whitespace(texts)), " ", "")
