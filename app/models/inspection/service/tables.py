"""Builds the tables of a version's test rows: predictions, explanations and model inputs."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import closing
from typing import Any

import numpy as np
import pyarrow as pa

from tondo.app.models.inspection.results import ROW_INDEX
from tondo.app.models.inspection.service.holdout import Holdout
from tondo.training.package import Package
from tondo.training.package.answer import PREDICTED_CLASS, PREDICTION
from tondo.training.package.arrays import Floats
from tondo.training.package.contributions import compute_contributions, feature_names
from tondo.training.package.library_models import library_input_names
from tondo.training.package.own_code.archive import read_metadata
from tondo.training.package.own_code.main import INTEGER
from tondo.training.package.own_code.values import build_model_frame
from tondo.training.package.runtimes import FILES
from tondo.training.rows.spine import LABEL


def tabulate_predictions(holdout: Holdout) -> pa.Table:
    """Returns the test rows with their label and prediction, one column for each output."""
    answer, outcomes = holdout.answer, holdout.outcomes

    def by_output(prefix: str, values: Floats) -> dict[str, Any]:
        names = [f"{prefix}_{name}" for name in answer.names] or [prefix]
        return dict(zip(names, values.reshape(len(values), -1).T, strict=True))

    columns = {"label": holdout.rows.column(LABEL)}
    if answer.kind == "values":
        columns = by_output("label", outcomes.label)
    if answer.kind == "classes":
        columns[PREDICTED_CLASS] = answer.predicted_classes(outcomes.score)
    if answer.kind == "retrieval":
        columns |= {"best_rank": outcomes.score[:, 0], "worst_rank": outcomes.score[:, 1]}
    elif outcomes.rank is not None:
        is_missed = np.isinf(outcomes.rank)
        columns[PREDICTION] = pa.array(outcomes.score, mask=is_missed)
        columns["rank"] = pa.array(outcomes.rank + 1, mask=is_missed).cast(pa.int64())
    else:
        columns |= by_output(PREDICTION, outcomes.score)
    return _append(holdout.rows.select(holdout.spine_columns), columns)


def tabulate_explanations(holdout: Holdout, limit: int) -> tuple[pa.Table, str]:
    """Returns the contributions to each output for evenly spaced test rows, and their unit."""
    package, answer, total = holdout.package, holdout.answer, holdout.rows.num_rows
    count = min(limit, total)
    indexes = np.arange(count) * total // count
    with closing(package.open_runtime()) as runtime:
        matrix = package.prepare_table(holdout.rows.take(indexes))
        contributions = compute_contributions(package, runtime, matrix)
    width = contributions.base.shape[1]
    rows = np.repeat(np.arange(count), width)
    # Quantiles that cross are sorted, so a level's prediction may come from another level's trees.
    outputs = [answer.source(sums, k) for sums in contributions.total for k in range(width)]
    columns: dict[str, Any] = {ROW_INDEX: indexes[rows]}
    if answer.names:
        columns["output"] = [*answer.names] * count
    columns["base"] = contributions.base[rows, outputs]
    values = dict(zip(feature_names(package), contributions.values[rows, outputs].T, strict=True))
    spine = holdout.rows.select(holdout.spine_columns).take(indexes[rows])
    return _append(_append(spine, columns), values), contributions.unit


def tabulate_inputs(package: Package, rows: pa.Table) -> pa.Table:
    """Returns the rows as the model receives them."""
    if package.has_own_code:
        kinds = read_metadata(package.path / FILES["python"])["columns"]
        exact_columns = [name for name, kind in kinds.items() if kind == INTEGER]
        frame = build_model_frame(package.plan, package.manifest.columns, rows, exact_columns)
        return pa.Table.from_pandas(frame, preserve_index=False)
    return pa.table([*package.prepare_table(rows).T], names=library_input_names(package))


def _append(table: pa.Table, columns: Mapping[str, Any]) -> pa.Table:
    """Appends columns. An existing column with the same name gets a trailing underscore."""
    names = table.column_names
    for index in [k for k, name in enumerate(names) if name in columns]:
        while names[index] in columns or names.count(names[index]) > 1:
            names[index] += "_"
    return pa.table({**dict(zip(names, table.columns, strict=True)), **columns})
