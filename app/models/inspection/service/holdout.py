"""Finds a version's test rows in its training set, and scores them again.

The project is not loaded, so it may have changed or be gone. Nothing is stored, so an erasure has
no other copy to find.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from contextlib import closing
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from tondo.app.access.roles import Identity
from tondo.app.data.features import check_readable, get_visible_training_set
from tondo.app.errors import BadInput, NotFound
from tondo.app.installation.pending_erasures import wait_for_erasures
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.models.inspection.service.evaluations import read_evaluation
from tondo.app.models.runs import SERVED_FEATURES_FILE
from tondo.features.offline.retrieval.splits import (
    EntitySplit,
    Split,
    is_in_split,
    parse_split,
    reaches_later_split,
)
from tondo.features.offline.training_set import TrainingSet
from tondo.training.dataset import label_values
from tondo.training.definition.kinds import OUTPUT_KINDS
from tondo.training.evaluation_page.results import PageNumbers
from tondo.training.gallery import ModelVersion, check_not_pruned
from tondo.training.package import Package
from tondo.training.package.answer import Answer
from tondo.training.rows.frame_files import read_selected_rows
from tondo.training.rows.groups import group_ids, retrieved_mask
from tondo.training.rows.spine import KNOWN_AT, LABEL
from tondo.training.rows.weights import row_weights
from tondo.training.scoring.metrics import Outcomes, measure
from tondo.training.scoring.retrieval import ItemRankRuntime, select_items
from tondo.training.warm_start.inherited_rows import inherited_mask


@dataclass(frozen=True, eq=False)
class Holdout:
    """A version's test rows, with their features.

    Attributes:
        package: The model that was tested, which differs from ``registered`` after a refit.
        training_set: None for a version that was trained on served features.
        spine_columns: The time, keys and other columns that the rows had before the join.
        items: One row for each item that a retrieval model ranks.
    """

    version: ModelVersion
    evaluation: PageNumbers
    registered: Package
    package: Package
    training_set: TrainingSet | None
    rows: pa.Table
    spine_columns: list[str]
    items: pa.Table | None

    @property
    def answer(self) -> Answer:
        """The tested model's output type."""
        return self.package.manifest.answer

    @property
    def group(self) -> list[str]:
        """The columns of the ranking groups; empty if there are none or they were not recorded."""
        if (layout := self.evaluation.get("layout")) is None:
            return []
        return layout.get("group_columns", [*filter(None, [layout["group"]])])

    @property
    def built_in_metric(self) -> str:
        """The primary metric, or the default one if only the project's code can compute that."""
        name = self.version.primary_metric
        is_custom = name in self.version.inputs.get("better", {})
        return OUTPUT_KINDS[self.answer.metric_kind].metrics[0] if is_custom else name

    @cached_property
    def outcomes(self) -> Outcomes:
        """The labels and the scores from which the run computed its metrics."""
        prepare = self.package.prepare_table
        with closing(self.package.open_runtime()) as runtime:
            scorer = (
                runtime if self.items is None else ItemRankRuntime(runtime, prepare(self.items))
            )
            scores = scorer.predict(prepare(self.rows))
        labels = label_values(self.answer, self.rows.column(LABEL))
        if not self.group:
            return Outcomes(labels, scores, weight=row_weights(self.rows))
        groups = group_ids(self.rows, self.group)
        return Outcomes(labels, scores, groups, weight=row_weights(self.rows)).listing(
            retrieved_mask(self.rows)
        )


def load_holdout(platform: MetadataAndLake, caller: Identity, version: ModelVersion) -> Holdout:
    """Reads a version's test rows, except those that were erased.

    Raises NotFound if they are gone or hidden from the caller, and BadInput if a custom step
    changed them.
    """
    evaluation = read_evaluation(platform, version)
    if version.lineage.origin:  # its IDs must not be taken for those of sets and runs here
        message = f"the test rows of {version.name} are in the installation that exported it"
        raise NotFound(message, "Inspect it there, or train the model here.")
    check_not_pruned(version)
    wait_for_erasures(platform.home)
    registered = platform.package(version.digest)
    package, training_set = registered.held_out(), None
    missing = NotFound(
        f"the test rows of {version.name} are no longer stored, or you may not read them",
        "Train the model again.",
    )
    try:
        if version.lineage.training_set:
            training_set = get_visible_training_set(platform, caller, version.lineage.training_set)
            path, time, splits = training_set.path, training_set.time_column, training_set.splits
            names = pq.read_schema(training_set.spine).names
        elif "layout" in evaluation:
            with platform.catalog() as catalog:
                views = (f"FeatureView/{each.view.name}" for each in registered.plan.views)
                check_readable(catalog, caller, views)
            path = platform.home.training / version.lineage.run_id / SERVED_FEATURES_FILE
            layout, names = evaluation["layout"], pq.read_schema(path).names
            time, splits = layout["time"], {k: parse_split(v) for k, v in layout["splits"].items()}
            names = names[: names.index(LABEL) + 1]  # the logged columns follow the spine's
        else:
            raise missing
        rows, items = _read_test_rows(path, names, time, splits, package.manifest.answer)
    except NotFound, FileNotFoundError:
        raise missing from None
    names = [name for name in names if not name.startswith("__")]
    holdout = Holdout(version, evaluation, registered, package, training_set, rows, names, items)
    if inherited := version.inputs.get("inherited"):
        entities = splits["test"].columns if isinstance(splits["test"], EntitySplit) else ()
        is_learned = inherited_mask(inherited, rows, time, entities, holdout.group)
        holdout = replace(holdout, rows=rows.filter(~is_learned))
    if not holdout.rows.num_rows:
        raise missing
    definition = version.inputs.get("definition")
    if (not definition or "prepare" in definition) and not _reproduces_run(holdout):
        raise BadInput(
            f"the stored rows of {version.name} do not give its test metric: its prepare step "
            "or an erasure has changed them",
            "Select rows with Spine(where=…) and compute inputs with columns=, then train again.",
        )
    return holdout


def _read_test_rows(
    path: Path, spine_columns: list[str], time: str, splits: Mapping[str, Split], answer: Answer
) -> tuple[pa.Table, pa.Table | None]:
    """Returns the test rows and, for retrieval, the items of all splits."""
    spine = pq.read_table(path, columns=spine_columns)
    is_used = np.asarray(spine.column(LABEL).is_valid())
    if KNOWN_AT in spine_columns:  # such rows are only there for a refit
        known_at = spine.column(KNOWN_AT).cast(pa.int64()).to_numpy()
        is_used = is_used & ~reaches_later_split(spine, time, known_at, splits)

    def read(split: str) -> pa.Table:
        return read_selected_rows([path], is_used & is_in_split(spine, time, splits[split]))

    if answer.kind != "retrieval":
        return read("test"), None
    tables = [read("train"), read("validate"), read("test")]
    labels = [label_values(answer, table.column(LABEL)) for table in tables]
    return tables[-1], select_items(tables, labels)


def _reproduces_run(holdout: Holdout) -> bool:
    version, answer = holdout.version, holdout.answer
    if holdout.rows.num_rows != holdout.evaluation["rows"]["test"]:
        return False
    recorded = version.metric(holdout.built_in_metric)
    if recorded is None or (answer.kind == "ranking" and not holdout.group):
        return True
    value = measure(holdout.built_in_metric, holdout.outcomes, answer)
    return value is not None and math.isclose(value, recorded, rel_tol=1e-6)
