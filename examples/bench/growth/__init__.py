"""Measures how the cost of routine work grows with the number of entities and with history."""

from __future__ import annotations

import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from tondo.app.installation.compose import Platform
from tondo.examples.bench.report import Json, build_report, resolve_size

ENTITY_COUNT = 100_000


def run(platform: Platform, size: int | None = None) -> Json:
    """Runs every part with ``size`` entities. Raises BadInput for fewer than 200."""
    # Imported late, so that a part's subprocess does not load the other parts into its memory.
    from tondo.examples.bench.growth import (
        checks,
        full_load,
        joins,
        redis_loads,
        refresh,
        streams,
        training,
    )

    entities = resolve_size(size, ENTITY_COUNT, 200, "entities")
    values: Json = {"entities": entities}
    ratios: dict[str, float | None] = {}
    parts: list[Callable[..., Any]] = [partial(refresh.measure, kind=k) for k in refresh.KINDS]
    parts += [part.measure for part in (full_load, streams, joins, checks, training)]
    parts.append(partial(redis_loads.measure, feast_python=platform.settings.bench.feast_python))
    for measure in parts:
        with tempfile.TemporaryDirectory(prefix="tondo-bench-") as folder:
            part_values, part_ratios = measure(Path(folder), entities)
        values |= part_values
        ratios |= part_ratios
    return build_report(
        "growth",
        seed=0,
        baseline="the first load; the same work with less history",
        values=values,
        ratios=ratios,
        packages=("numpy", "pyarrow", "lmdb"),
    )
