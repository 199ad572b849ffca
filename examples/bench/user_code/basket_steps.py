"""The Ray Data job of the benchmark. As a script, it runs without Tondo."""

from __future__ import annotations

import sys
from typing import Any

_PARTITIONS = 32
"""For both sides. Ray's default of 200 would slow down only the plain job."""


def sum_baskets(lines: Any) -> Any:
    """Aggregates a block that has all lines of its orders."""
    totals = [("ordered_at", "max"), ("price", "sum"), ("price", "count")]
    baskets = lines.group_by(["order_id", "customer"]).aggregate(totals)
    return baskets.rename_columns(["order_id", "customer", "ordered_at", "total", "items"])


def to_baskets(lines: Any) -> Any:
    """Turns a dataset of order lines into one of baskets."""
    orders = lines.repartition(_PARTITIONS, keys=["order_id"])
    return orders.map_batches(sum_baskets, batch_size=None, batch_format="pyarrow")


def _main(address: str, input_folder: str, output_folder: str) -> None:
    import ray.data

    ray.init(address=address, log_to_driver=False)
    ray.data.DataContext.get_current().enable_progress_bars = False
    columns = ["order_id", "customer", "ordered_at", "price"]
    lines = ray.data.read_parquet(input_folder).select_columns(columns)
    to_baskets(lines).write_parquet(output_folder, compression="zstd", use_dictionary=["customer"])


if __name__ == "__main__":
    _main(*sys.argv[1:])
