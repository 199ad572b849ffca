"""Detects that the history on which a version was trained has changed since.

A candidate learns from today's lake, so such a change would pass for an effect of the project.
"""

from __future__ import annotations

from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

from tondo.app.errors import DamagedData, NotFound
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.serving.replay.service.scoring import load_version
from tondo.features.lineage.output_changes import changed_outputs
from tondo.features.offline.training_set import load_training_set
from tondo.training.canvas import CanvasModel
from tondo.training.dataset import TrainingFrame, split_rows
from tondo.training.gallery import ModelVersion
from tondo.training.gates.learned_rows import row_identity_keys
from tondo.training.rows.spine import LABEL


def describe_data_change(
    platform: MetadataAndLake, version: ModelVersion, model: CanvasModel, frame: TrainingFrame
) -> str:
    """Compares the rows, labels and unchanged features of two trainings. Returns a note, or ""."""
    old_plan = load_version(platform, version.family, version.version)[1].plan
    changed = changed_outputs(old_plan, frame.plan)
    features = [output.column for output in frame.plan.outputs if output.column not in changed]
    if (old_plan.lag, old_plan.delay) != (frame.plan.lag, frame.plan.delay):  # all features differ
        features = []
    columns = [*dict.fromkeys([model.spine.time, *model.split.columns, LABEL, *features])]
    try:
        training_set = load_training_set(platform.home.training_sets / version.lineage.training_set)
        old, new = (
            _learned_rows(model, path, columns) for path in (training_set.path, frame.paths[0])
        )
    except NotFound, DamagedData, OSError, pa.ArrowException:
        return (
            f"The training rows of {version.name} could not be compared with the candidate's. If "
            "they have changed since, the changes include that effect."
        )
    if old.equals(new):
        return ""
    return (
        f"The training data has changed since {version.name} was trained ({len(old):,} rows then, "
        f"{len(new):,} now), and the changes include that effect. To see it alone, replay the "
        "applied project with --train."
    )


def _learned_rows(model: CanvasModel, path: Path, columns: list[str]) -> pa.Array:
    """Returns one string for each row that the model learns from, in sorted order."""
    rows = pq.read_table(path, columns=columns)
    if not model.refits_all:
        splits = split_rows(model, rows)
        rows = pa.concat_tables([splits["train"], splits["validate"]])
    scalars = [field.name for field in rows.schema if not pa.types.is_nested(field.type)]
    return row_identity_keys(rows, scalars).combine_chunks().sort()
