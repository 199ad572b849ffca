"""Compares daily refreshes that each touch 1% of the customers with the view's first load.

To run only this part: ``python -m tondo.examples.bench.growth.refresh ENTITIES [KIND]``
"""

from __future__ import annotations

import json
import shutil
import sys
import tempfile
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from importlib.util import find_spec
from pathlib import Path
from statistics import mean

import pyarrow as pa

from tondo.app.catalog.changes import Put
from tondo.app.catalog.resources import resource_from_definition
from tondo.app.data.features.service.materializing import materialize_with_older_versions
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.examples.bench import report
from tondo.examples.bench.growth.orders import CUT, FULL_VIEW, SOURCE, day_of_orders, year_of_orders
from tondo.features import Delta, Iceberg, Source
from tondo.features.durations import DAY
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.lake import source_table_spec

_DAYS = 5
KINDS = ("lake", "iceberg", *(["delta"] if find_spec("deltalake") else []))
"""Where the orders are: in the lake, or in an external table."""


def measure(
    folder: Path, entities: int, kind: str = "lake"
) -> tuple[report.Json, dict[str, float]]:
    """Loads twelve features into the embedded store, then refreshes them on five days.

    This measures the whole command, including its checks of the data.
    """
    platform = Platform(load_settings(None, {"TONDO_HOME": str(folder / "home")}))
    source, append = _create_table(kind, platform, folder.absolute() / "warehouse")
    with platform.catalog_writer("tondo bench") as catalog:
        definitions = (FULL_VIEW.entity, source, replace(FULL_VIEW, source=source))
        catalog.write([Put(resource_from_definition(each), 0) for each in definitions])
    for orders in year_of_orders(entities, 0):
        append(orders)

    def load(cut: int) -> report.ResourceUsage:
        return report.measure(
            lambda: materialize_with_older_versions(platform, FULL_VIEW.name, cut, lambda *_: None),
            interval_s=0.1,
        )[1]

    first_load, refreshes = load(CUT), []
    for day in range(_DAYS):
        append(day_of_orders(entities, day))
        refreshes.append(load(CUT + (day + 1) * DAY))
    refresh_cpu_s = mean(usage.cpu_s for usage in refreshes)
    name = "refresh" if kind == "lake" else f"{kind}_refresh"
    values = {
        f"{name}_first_load_cpu_s": round(first_load.cpu_s, 3),
        f"{name}_mean_cpu_s": round(refresh_cpu_s, 3),
        f"{name}_cpu_us_per_entity": round(refresh_cpu_s / (entities // 100) * 1e6, 1),
        f"{name}_peak_memory_bytes": max(u.peak_memory_bytes for u in (first_load, *refreshes)),
    }
    return values, {f"{name}_vs_first_load": refresh_cpu_s / first_load.cpu_s}


def _create_table(
    kind: str, platform: Platform, folder: Path
) -> tuple[Source, Callable[[pa.Table], object]]:
    """Returns the source of the orders, and a function that appends to its table."""
    if kind == "lake":
        lake = IcebergLake(platform.home.lake)
        lake.create(source_table_spec(SOURCE))
        return SOURCE, partial(lake.append, SOURCE.table)
    if kind == "delta":
        from deltalake import write_deltalake

        source = replace(SOURCE, table="", at=Delta(folder))
        return source, lambda orders: write_deltalake(folder, orders, mode="append")
    from pyiceberg.catalog.sql import SqlCatalog

    folder.mkdir()
    catalog = SqlCatalog("bench", uri=f"sqlite:///{folder}/catalog.db", warehouse=str(folder))
    catalog.create_namespace("shop")
    table = catalog.create_table("shop.orders", day_of_orders(100, 0).schema)

    def append(orders: pa.Table) -> None:
        # Publishes as a Hadoop catalog does, so that reading needs no catalog settings.
        table.append(orders)
        path = Path(table.metadata_location)
        shutil.copy(path, path.with_name(f"v{len(table.snapshots())}.metadata.json"))

    return replace(SOURCE, table="", at=Iceberg(table.location())), append


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="tondo-bench-") as scratch:
        print(json.dumps(measure(Path(scratch), int(sys.argv[1]), *sys.argv[2:])))
