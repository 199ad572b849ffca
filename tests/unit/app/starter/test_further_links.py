"""A table that several others refer to is read by way of each of them."""

import runpy

import numpy as np
import pandas as pd
import pytest

from tests.support.app.starter.doubts import make_orders, run_init
from tests.support.app.starter.versions import joined

NAMES = ["orders", "customers", "stores", "regions", "brands"]


def values_on_all_paths(rows, tables):
    """The rate of each table that a chain of foreign keys leads to, as pandas looks it up."""
    for column in rows.filter(like="_id"):
        matches = tables[f"{column.removesuffix('_id')}s"].set_index("id").loc[rows[column]]
        yield matches.rate.to_numpy()
        yield from values_on_all_paths(matches, tables)


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(8))
def test_each_path_of_a_random_schema_gives_a_feature(tmp_path, seed):
    """prepare.py makes the same tables."""
    random = np.random.default_rng(seed)
    tables = {n: pd.DataFrame({"id": range(1, 60), "rate": random.random(59)}) for n in NAMES}
    tables["orders"] = make_orders()
    for index, target in enumerate(NAMES[1:], 1):
        for name in random.choice(NAMES[:index], 2):
            tables[name][f"{target[:-1]}_id"] = random.integers(1, 60, len(tables[name]))
    output = run_init(tmp_path, **tables)
    features = joined(tmp_path, tables["orders"], "ordered_at").select_dtypes(float)
    for expected in values_on_all_paths(tables["orders"], tables):
        assert any(np.allclose(features[name], expected) for name in features), output
    prepare = runpy.run_path(tmp_path / "p/prepare.py")["prepare"]
    for name, table in prepare(tmp_path / "p/raw").items():
        stored = pd.read_parquet(tmp_path / f"p/data/{name}.parquet")
        pd.testing.assert_frame_equal(table.to_pandas(), stored, check_dtype=False)


def test_a_link_that_leads_back_is_named(tmp_path):
    """Following it would never end."""
    random = np.random.default_rng(0)
    tables = {
        name: pd.DataFrame(
            {"id": range(1, 60), key: random.integers(1, 60, 59), "rate": random.random(59)}
        )
        for name, key in (("customers", "store_id"), ("stores", "best_customer_id"))
    }
    orders = make_orders().assign(store_id=random.integers(1, 60, 600))
    assert "Not followed: the link stores.best_customer_id" in run_init(
        tmp_path, orders=orders, **tables
    )
