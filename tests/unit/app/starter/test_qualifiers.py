"""``init`` names the columns that change what other columns mean."""

import numpy as np
import pandas as pd

from tests.support.app.starter.doubts import make_orders, run_init


def test_a_placeholder_date_does_not_decide_the_half_life(tmp_path):
    """Nor is the time after it called a hole."""
    orders = make_orders()
    orders.loc[100:110, "ordered_at"] = pd.Timestamp("1900")
    assert "has no rows" not in run_init(tmp_path, orders=orders)
    days = np.ptp(make_orders().ordered_at).days // 2
    assert f"half_life=days({days})" in (tmp_path / "p/models/returned/model.py").read_text()
