"""Subtotals that look like data stop ``init``, as they would stop a load."""

from __future__ import annotations

from contextlib import nullcontext
from pathlib import Path

import numpy as np
import pandas as pd
import pytest

from tests.support.training.drafting.structure import days, draft, random
from tondo.app.errors import BadInput
from tondo.app.projects.starter.service.from_tables import create_from_tables
from tondo.features.reading.format import Format

__all__ = ["draft", "random"]
Random = np.random.Generator


@pytest.mark.sampled
@pytest.mark.parametrize("kind", ["csv", "parquet"])
@pytest.mark.parametrize("order", ["date", "store", "y"])
@pytest.mark.parametrize(("label", "how"), [("Total", "sum"), ("All", "sum"), ("Total", "max")])
def test_subtotals_are_refused_in_any_order(
    tmp_path: Path, random: Random, kind: str, order: str, label: str, how: str
) -> None:
    """A store that is only named Total is not."""
    keys = [days(range(40)), ["S1", "S2", "S3"], [1, 2]]
    rows = pd.MultiIndex.from_product(keys, names=["date", "store", "item"]).to_frame(index=False)
    rows["y"] = random.poisson(30, len(rows))
    totals = rows.groupby(["date", "item"], as_index=False).agg({"y": how}).assign(store=label)
    path = tmp_path / f"sales.{kind}"
    getattr(pd.concat([rows, totals]).sort_values(order), f"to_{kind}")(path, index=False)
    refusal = pytest.raises(BadInput, match=rf"total of other rows \('{label}'\), and 79 more")
    with refusal if how == "sum" else nullcontext():
        create_from_tables(tmp_path / "p", "p", [path], "y", format=Format())
    assert (tmp_path / "p").exists() == (how != "sum")
