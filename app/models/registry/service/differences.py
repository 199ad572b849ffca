"""Tests whether two versions differ significantly on the same rows."""

from __future__ import annotations

from collections.abc import Sequence

from tondo.app.errors import BadInput
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.models.registry.results import ModelDifference
from tondo.app.models.registry.service.rebuild import restore_run_inputs
from tondo.app.models.runs import create_pinned_join
from tondo.features.offline.join import create_local_join
from tondo.features.system.progress import ProgressCallback
from tondo.training import steps
from tondo.training.definition.metrics import AnyMetric
from tondo.training.evaluation_page.numbers import paired_difference
from tondo.training.gallery import ModelVersion, check_not_pruned
from tondo.training.gates.comparison import MIN_UNSEEN_ROWS, predict_test_rows, unseen_rows
from tondo.training.gates.label_change import VersionLabel, describe_label_change
from tondo.training.gates.learned_rows import load_seen_rows
from tondo.training.package.answer import Answer
from tondo.training.package.arrays import Ints
from tondo.training.scoring.metrics import Outcomes, measure
from tondo.training.scoring.paired import row_times, with_entities


def measure_difference(
    platform: MetadataAndLake, first: ModelVersion, second: ModelVersion, advance: ProgressCallback
) -> ModelDifference:
    """Compares two versions' primary metric on the newer version's test rows.

    The older version's training rows are excluded. ``low`` and ``high`` bound the 95% interval.
    A version that was refitted on all rows is represented by its held-out model.
    Raises BadInput if too few rows remain, or if the labels or outputs differ. Also
    raises the errors of ``restore_run_inputs``.
    """
    # The rows of an imported version are in another installation.
    newer, older = sorted((first, second), key=lambda v: (bool(v.lineage.origin), -v.created_at))
    old_label, new_label = (
        VersionLabel(model_version.target, model_version.lineage.training_set)
        for model_version in (older, newer)
    )
    if reason := describe_label_change(old_label, new_label, platform.home.training_sets):
        message = f"{older.name} and {newer.name} are not comparable, because {reason}"
        raise BadInput(message, "Compare versions that were trained on the same label.")
    packages = {}
    for version in (first, second):
        check_not_pruned(version)
        packages[version.name] = platform.package(version.digest).held_out()
    if any("item" in each.inputs for each in (first, second)):
        raise BadInput(
            "a version with candidates cannot be measured on another version's rows",
            f"Compare their lists in Python: store.compare_runs({first.name!r}, {second.name!r})",
        )
    advance("load test rows", 0, 0)
    with restore_run_inputs(platform, newer, is_for_training=False) as run:
        dataset = (run.model.prepare or steps.prepare)(run.context(run.model, platform.clock))
        test_split = dataset.test
        older_package = packages[older.name]
        output_spec = packages[newer.name].manifest.answer
        if older_package.manifest.answer != output_spec:
            message = f"{older.name} has different outputs than {newer.name}"
            raise BadInput(message, "Retrain the older version.")
        unseen_indexes, _ = unseen_rows(
            run.model, test_split, load_seen_rows(older, platform.home.training_sets)
        )
        if len(unseen_indexes) < min(MIN_UNSEEN_ROWS, len(test_split.label)):
            message = f"{older.name} may have been trained on the test rows of {newer.name}"
            raise BadInput(message, "Train a version with a more recent test set.")
        # The older version may read other features, which are joined as for the gates.
        lake, snapshots = platform.lake(), newer.lineage.snapshots
        join = create_pinned_join(lake, create_local_join(lake), run.model, snapshots, run.folder)
        predictions = (predict_test_rows(dataset, packages[v.name], join) for v in (first, second))
        rows = [
            with_entities(run.model, test_split.table, each).take(unseen_indexes)
            for each in predictions
        ]
        times = row_times(test_split.table, run.model.spine.time)[unseen_indexes]
    metric = run.model.metric if run.model.custom_metrics else newer.primary_metric
    return _paired_result(rows, output_spec, metric, times)


def _paired_result(
    rows: Sequence[Outcomes], output_spec: Answer, metric: AnyMetric, times: Ints
) -> ModelDifference:
    first_value, second_value = [measure(metric, each, output_spec) for each in rows]
    change, margin = paired_difference(rows[0], rows[1], output_spec, metric, times)
    assert first_value is not None  # difference() raises if either is undefined
    assert second_value is not None
    return {
        "metric": str(metric),
        "rows": len(rows[0].label),
        "first": first_value,
        "second": second_value,
        "difference": change,
        "low": change - margin,
        "high": change + margin,
        "mayBeChance": abs(change) <= margin,
    }
