"""Short columns are matched in Python and long ones by Arrow, with the same results."""

import random

import pyarrow as pa
import pyarrow.compute as pc
import pytest

from tondo.app.starter.service.draft.read.short_dates import _EMBEDDED_DATE_PATTERN
from tondo.app.starter.service.draft.read.text_patterns import match_texts
from tondo.app.starter.service.draft.read.time_columns import _DATE_PATTERN

PARTS = ["2024", "3", "12", "-", "/", " ", "\n", "MÄRZ", "août", "Пт ", "年", "٣", "2024-03-12"]


@pytest.mark.parametrize("pattern", [_DATE_PATTERN, _EMBEDDED_DATE_PATTERN], ids=["date", "inside"])
def test_matches_equal_those_of_arrow(pattern):
    rng = random.Random(1)
    texts = pa.array([None, *("".join(rng.choices(PARTS, k=n % 6)) for n in range(3_000))])
    expected = pc.match_substring_regex(texts, pattern)
    assert min(expected.true_count, expected.false_count) > 100
    assert match_texts(texts, pattern) == expected
