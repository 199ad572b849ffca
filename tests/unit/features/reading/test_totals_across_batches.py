"""A file's last row is recognized as its total, however the rows are split into batches."""

from decimal import Decimal
from itertools import pairwise
from random import Random

import pyarrow as pa
import pytest

from tondo.features.reading.piece import FileBatch
from tondo.features.reading.typed_totals import TotalsFinder


def findings(keys, amounts, cuts):
    finder, table = TotalsFinder("f.parquet"), pa.record_batch({"key": keys, "amount": amounts})
    return [
        finding
        for start, end in pairwise([0, *cuts, len(keys)])
        for columns in [{name: table[name][start:end] for name in table.column_names}]
        for finding in finder.findings(FileBatch(columns, end - start, start + 1))
    ]


@pytest.mark.parametrize("kind", [int, float, Decimal])
@pytest.mark.parametrize("cuts", [[], [1], [70, 140], [199], [200]])
def test_only_a_sum_without_a_key_is_a_total(kind, cuts):
    random = Random(len(cuts))
    keys, amounts = [f"k{n}" for n in range(200)], [kind(random.randint(1, 90)) for _ in range(200)]
    (total,) = findings([*keys, None], [*amounts, sum(amounts)], cuts)
    assert (total.severity, "row 201" in total.message) == ("error", True)
    assert not findings([*keys, "k"], [*amounts, sum(amounts)], cuts)
    assert not findings([*keys, None], [*amounts, sum(amounts) + 1], cuts)


def test_a_few_flags_that_add_up_by_chance_are_no_total():
    keys, flags = [*"abcdefghij", None], [1, 0, 0, 0, 0, 0, 1, 0, 0, 0, 2]
    assert not findings(keys, flags, [5])


def test_infinities_and_half_floats_are_no_total():
    amounts = pa.array([1.0, float("inf"), 2.0, float("inf")]).cast(pa.float16())
    assert not findings([*"abc", None], amounts, [2])
