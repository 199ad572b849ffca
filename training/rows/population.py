"""Records which entities a version was trained on, so that scoring them needs no project code."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tondo.features.definitions.serial import to_data
from tondo.features.values.naming import short_name
from tondo.training.results import ModelInputs, Population

if TYPE_CHECKING:
    from tondo.training.spine_definition import Spine


def population_inputs(spine: Spine) -> ModelInputs:
    """Returns the entry for a version's inputs; empty unless its rows are at regular times."""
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
        keys=[*spine.entity_columns],
        time=spine.time,
        schedule={
            n: int(value) if isinstance(value, int) else value for n, value in options.items()
        },
        where=to_data(spine.where),
    )
    return {"population": population}
