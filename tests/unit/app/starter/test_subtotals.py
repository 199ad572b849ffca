"""Subtotals that look like data get a remark when a file is read."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pandas as pd
import pytest

from tests.support.app.starter.structure import days, draft, random
from tondo.app.starter.service.draft.project import draft_project
from tondo.features.reading.format import Format

__all__ = ["draft", "random"]
Random = np.random.Generator


@pytest.mark.sampled
@pytest.mark.parametrize("kind", ["csv", "parquet"])
@pytest.mark.parametrize("order", ["date", "store", "y"])
@pytest.mark.parametrize(("label", "how"), [("Total", "sum"), ("All", "sum"), ("Total", "max")])
def test_subtotals_are_reported_in_any_order(
    tmp_path: Path, random: Random, kind: str, order: str, label: str, how: str
) -> None:
    """A store that is only named Total is not."""
    keys = [days(range(40)), ["S1", "S2", "S3"], [1, 2]]
    rows = pd.MultiIndex.from_product(keys, names=["date", "store", "item"]).to_frame(index=False)
    rows["y"] = random.poisson(30, len(rows))
    totals = rows.groupby(["date", "item"], as_index=False).agg({"y": how}).assign(store=label)
    path = tmp_path / f"sales.{kind}"
    getattr(pd.concat([rows, totals]).sort_values(order), f"to_{kind}")(path, index=False)
    said = "\n".join(draft_project(tmp_path / "p", "p", [path], "y", format=Format()))
    assert (f"is a total of other rows ('{label}'), and 79 more" in said) == (how == "sum")
