"""Records which entities a version was trained on, so that scoring them needs no project code."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tondo.features.definitions.grid import Grid
from tondo.features.definitions.periods import Period
from tondo.features.definitions.serial import to_data
from tondo.features.durations import DAY, HOUR
from tondo.features.values.naming import short_name
from tondo.training.results import ModelInputs, Population

if TYPE_CHECKING:
    from tondo.training.canvas import CanvasModel


def population_inputs(model: CanvasModel) -> ModelInputs:
    """Returns the entry for a version's inputs; empty unless its rows are at regular times."""
    spine = model.spine
    if spine.every is None:
        return {}
    names = (short_name(each.name) for each in spine.sources() if each.table == spine.place)
    label = next(iter(spine.window_labels().values()))
    options = {name: getattr(spine, name) for name in ("every", "active_within", "anchor", "zone")}
    population = Population(
        source=next(names, ""),
        table=spine.place,
        label_source=short_name(label.source.name),
        label_table=label.source.table,
        keys=[*model.row_keys],
        time=spine.time,
        schedule={
            n: int(value) if isinstance(value, int) else value for n, value in options.items()
        },
        where=to_data(spine.where),
    )
    if scoring_grid(model):
        population["on_grid"] = True
    return {"population": population}


def scoring_grid(model: CanvasModel) -> Grid | None:
    """Returns the times as of which a model reads its features, or None if any time will do."""
    spine, on_grid = model.spine, model.spine.on_grid
    if spine.horizon:
        return spine.horizon.grid
    if not isinstance(spine.every, int | str) or model.framework == "language" or model.candidates:
        return None
    if on_grid is None:
        step = Period.of(spine.every).longest
        windows = (Period.of(label.within).longest for label in spine.window_labels().values())
        forecasts_step = (
            model.answer_kind in ("quantiles", "value", "values") and max(windows) <= step
        )
        on_grid = step >= HOUR and (step <= DAY or forecasts_step)
    every = spine.every if isinstance(spine.every, str) else int(spine.every)
    anchor = spine.anchor if isinstance(spine.anchor, int) else None
    return Grid(every, anchor, spine.zone) if on_grid else None
