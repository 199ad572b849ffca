"""The point-in-time join: adds features from the lake to the rows of a spine."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Any, Protocol

import pyarrow as pa

from tondo.features.definitions.plan import ServicePlan
from tondo.features.offline.events import open_event_table
from tondo.features.offline.joining import engine
from tondo.features.offline.joining.engine import (
    JoinReport,
)
from tondo.features.offline.joining.snapshots import (
    snapshots_as_of,
)
from tondo.features.offline.joining.spine import EVENT_TIME
from tondo.features.offline.lake import Lake
from tondo.features.system.progress import ProgressCallback

join_local = partial(engine.join_local, open_event_table)
"""Joins in this process: ``join_local(plan, lake, spine, out)``."""
join_table = partial(engine.join_table, open_event_table)
"""Joins in memory and returns the result: ``join_table(plan, lake, spine)``."""
run_join = partial(engine.run_join, open_event_table)
"""Joins with a runner for the stages: ``run_join(plan, lake, spine, out, run, workers)``."""


class Join(Protocol):
    """A callable that runs point-in-time joins against a lake, locally or on Ray."""

    def __call__(
        self,
        plan: ServicePlan,
        spine: pa.Table | str | Path,
        out: str | Path,
        *,
        time_column: str = EVENT_TIME,
        inclusive: bool = False,
        snapshots: Mapping[str, int] | None = None,
    ) -> JoinReport:
        """Joins features onto a spine, given as a table or a Parquet, CSV or NDJSON file.

        Writes the spine rows to ``out`` (.parquet, .arrow or .csv) in their original order, adding
        a ``view__feature`` column per feature. ``snapshots`` maps table names to snapshot ids and
        defaults to the latest. Raises BadInput, NotFound or Unavailable without modifying ``out``.
        """
        ...


def create_local_join(
    lake: Lake, progress: ProgressCallback | None = None, as_of: int | None = None
) -> Join:
    """Returns an in-process join over the current lake, or its state at ``as_of`` (UTC µs)."""

    def join(
        plan: ServicePlan, spine: pa.Table | str | Path, out: str | Path, **options: Any
    ) -> JoinReport:
        if as_of is not None:
            options["snapshots"] = snapshots_as_of(plan, lake, as_of)
        return join_local(plan, lake, spine, out, progress=progress, **options)

    return join
