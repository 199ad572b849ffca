"""The smaller classes for ASCII columns match the same strings."""

import random

import pyarrow as pa
import pyarrow.compute as pc
import pytest

from tondo.training.drafting.read.short_dates import _EMBEDDED_DATE_PATTERN
from tondo.training.drafting.read.text_patterns import match_texts
from tondo.training.drafting.read.time_columns import _AMBIGUOUS_DATE_PATTERN, _DATE_PATTERN

ASCII = ["2024", "3", "12", "-", "/", " ", "\n", "MAR", "Fri ", "_", "2024-03-12", "1/2/2024"]
UNICODE = [*ASCII, "MÄRZ", "août", "Пт ", "年", "٣"]
PATTERNS = [_DATE_PATTERN, _EMBEDDED_DATE_PATTERN, _AMBIGUOUS_DATE_PATTERN]


@pytest.mark.parametrize("pattern", PATTERNS, ids=["date", "inside", "ambiguous"])
@pytest.mark.parametrize("parts", [ASCII, UNICODE], ids=["ascii", "unicode"])
def test_matches_equal_those_of_arrow(pattern, parts):
    rng = random.Random(1)
    texts = pa.array([None, *("".join(rng.choices(parts, k=n % 6)) for n in range(9_000))])
    expected = pc.match_substring_regex(texts, pattern)
    assert min(expected.true_count, expected.false_count) > 100
    assert match_texts(texts, pattern) == expected
