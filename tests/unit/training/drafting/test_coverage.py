"""``init`` names the periods that a table or a column does not cover."""

import pandas as pd
import pytest

from tests.support.training.drafting.doubts import make_orders, run_init
from tondo.app.errors import BadInput


@pytest.mark.parametrize("form", ["FY{0}", "Q3 FY{0}", "20{0}/{1}", "Fall 20{0}", "FY20{0}-P03"])
def test_fiscal_periods_are_not_added_up_unasked(tmp_path, form):
    """Later periods would count for earlier orders."""
    rows = [(n, form.format(y, y + 1), n * y % 7) for n in range(1, 60) for y in (19, 20, 21)]
    stats = pd.DataFrame(rows, columns=["customer_id", "term", "spent"])
    with pytest.raises(BadInput, match="--time stats=none"):
        run_init(tmp_path, orders=make_orders(), stats=stats)
