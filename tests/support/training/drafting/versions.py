"""Tables with versioned rows, and their joined features."""

from __future__ import annotations

import numpy as np
import pandas as pd

import tondo


def versions(start, end, seed=0):
    """A contract for each customer; a third of them have no discount."""
    discounts = np.random.default_rng(seed).choice([0.1, 0.25, np.nan], 59)
    period = {"valid_from": pd.Timestamp(start), "valid_to": pd.Timestamp(end)}
    return pd.DataFrame({"customer_id": range(1, 60), **period, "discount": discounts})


def joined(folder, orders, time):
    """The features of the orders in the drafted project."""
    store = tondo.open(folder / "home")
    store.apply(folder / "p")
    for file in (folder / "p/data").iterdir():
        store.ingest(file.stem, file)
    return store.join(orders, "returned_inputs", time=time, times="UTC").to_pandas()
