"""Statistics as people read them."""

from __future__ import annotations

import math
from dataclasses import asdict
from typing import Any

import pyarrow as pa
import pytest

from tondo.app.data.features.commands.statistics import format_statistics
from tondo.features.offline.statistics import compute_statistics


@pytest.mark.parametrize(
    ("values", "shown"),
    [
        ([], "int - 0 - - - -"),
        ([7], "int 0% 1 7 7 7 7 █"),
        ([21_624, None], "int 50.0% 1 21,624 21,624 21,624 21,624 █"),
        ([None] * 1999 + [1.5], "float >99.9% 1 1.5 1.5 1.5 1.5 █"),
        ([math.nan, 2.0], "float 0% 1 2 2 2 2 █, NaN 50.0%"),
        ([True, False, True], "bool 0% 2 - - - - true 66.7%, false 33.3%"),
        (["", "a\nb" * 20], 'str 0% 2 - - - - "" 50.0%, a ba ba ba ba ba ba ba b… 50.0%'),
        ([[1.0, 2.0], [3.0]], "list<float> 0% - - - - - items: 1 to 2"),
    ],
)
def test_each_column_reads_well(values: list[Any], shown: str) -> None:
    """0% and 100% are exact, values stay on one line, and NaN and list lengths are shown."""
    column = pa.array(values, None if values else pa.int64())
    feature = asdict(compute_statistics("x", pa.chunked_array([column])))
    about = {"rows": len(values), "table": "t", "start": None, "until": None, "at": None}
    line = format_statistics({**about, "features": [feature]}).splitlines()[-1]
    assert " ".join(line.split()) == f"x {shown}"
