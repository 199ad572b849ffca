"""Compares daily refreshes that each touch 1% of the customers with the view's first load.

To run only this part: ``python -m tondo.examples.bench.growth.refresh ENTITIES``
"""

from __future__ import annotations

import json
import sys
import tempfile
from pathlib import Path
from statistics import mean

from tondo.app.catalog.changes import Put
from tondo.app.catalog.resources import resource_from_definition
from tondo.app.data.service.materializing import materialize_with_older_versions
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.examples.bench import report
from tondo.examples.bench.growth.orders import CUT, FULL_VIEW, SOURCE, append_day, append_year
from tondo.features.durations import DAY
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.lake import source_table_spec

_DAYS = 5


def measure(folder: Path, entities: int) -> tuple[report.Json, dict[str, float]]:
    """Loads twelve features into the embedded store, then refreshes them on five days.

    This measures the whole command, including its checks of the data.
    """
    platform = Platform(load_settings(None, {"TONDO_HOME": str(folder)}))
    with platform.catalog_writer("tondo bench") as catalog:
        definitions = (FULL_VIEW.entity, SOURCE, FULL_VIEW)
        catalog.write([Put(resource_from_definition(each), 0) for each in definitions])
    lake = IcebergLake(platform.home.lake)
    lake.create(source_table_spec(SOURCE))
    append_year(lake, entities, 0)

    def load(cut: int) -> report.ResourceUsage:
        return report.measure(
            lambda: materialize_with_older_versions(platform, FULL_VIEW.name, cut, lambda *_: None),
            interval_s=0.1,
        )[1]

    first_load, refreshes = load(CUT), []
    for day in range(_DAYS):
        append_day(lake, entities, day)
        refreshes.append(load(CUT + (day + 1) * DAY))
    refresh_cpu_s = mean(usage.cpu_s for usage in refreshes)
    values = {
        "refresh_first_load_cpu_s": round(first_load.cpu_s, 3),
        "refresh_mean_cpu_s": round(refresh_cpu_s, 3),
        "refresh_cpu_us_per_entity": round(refresh_cpu_s / (entities // 100) * 1e6, 1),
        "refresh_peak_memory_bytes": max(u.peak_memory_bytes for u in (first_load, *refreshes)),
    }
    return values, {"refresh_vs_first_load": refresh_cpu_s / first_load.cpu_s}


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="tondo-bench-") as scratch:
        print(json.dumps(measure(Path(scratch), int(sys.argv[1]))))
