"""Measures each partition on its test rows, for the evaluation page."""

from __future__ import annotations

from contextlib import closing

from tondo.features.values.number_text import format_score
from tondo.training.canvas import CanvasModel
from tondo.training.dataset import Dataset
from tondo.training.definition.partitions import partition_source
from tondo.training.package import Package, open_runtime
from tondo.training.package.columns import input_names
from tondo.training.package.partitions import GLOBAL, Partition, Partitions, rows_by_code
from tondo.training.results import PartitionResult, PartitionResults
from tondo.training.scoring.evaluation import outcomes
from tondo.training.scoring.metrics import measure
from tondo.training.scoring.paired import metric_improvement


def measure_partitions(
    model: CanvasModel, dataset: Dataset, package: Package, partitions: Partitions | None
) -> PartitionResults | None:
    """Returns each value's rows and scores, the largest first. All rare and new ones come last."""
    if partitions is None:
        return None
    dataset, answer = dataset.for_package(package), dataset.answer
    column = input_names(dataset.columns).index(partitions.column)
    rows = {name: rows_by_code(split.matrix, column) for name, split in dataset.splits().items()}
    with closing(open_runtime(package.manifest.parity.served, package.path, answer)) as runtime:
        shared = outcomes(dataset.test, runtime.predict(dataset.test.matrix))
    served = shared.with_scores(package.shared_runtime().predict(dataset.test.matrix))

    def describe(code: int, part: Partition) -> PartitionResult:
        test_rows = rows["test"].get(code)
        test, test_global = (
            None if test_rows is None else measure(model.metric, each.take(test_rows), answer)
            for each in (served, shared)
        )
        return {
            "value": None if code == GLOBAL else part.value,
            "model": "own" if part.model else "global",
            "reason": part.reason,
            "train_rows": len(rows["train"].get(code, ())),
            "test_rows": len(rows["test"].get(code, ())),
            "validation_own": part.own_score,
            "validation_global": part.global_score,
            "test": test,
            "test_global": test_global,
        }

    others = [(GLOBAL, Partition("", reason="rare, new or null"))]
    has_others = any(GLOBAL in each for each in rows.values())
    return {
        "by": model.partition_by,
        "column": partition_source(dataset.plan, model.partition_by),
        "test": measure(model.metric, served, answer),
        "test_global": measure(model.metric, shared, answer),
        "parts": [describe(*each) for each in (*enumerate(partitions.parts), *others * has_others)],
    }


def partition_notes(model: CanvasModel, results: PartitionResults | None) -> list[str]:
    """Says how many values have their own model, and what that gains."""
    if results is None:
        return []
    parts = [each for each in results["parts"] if each["value"] is not None]
    count = sum(each["model"] == "own" for each in parts)
    note = f"{count:,} of {len(parts):,} values of {results['by']} have their own model."
    if (
        count
        and (served := results["test"]) is not None
        and (alone := results["test_global"]) is not None
    ):
        verdict = "better" if metric_improvement(model.metric, served, alone) > 0 else "no better"
        scores = f"{model.metric} {format_score(served)} against {format_score(alone)}"
        return [
            f"{note} On the test rows, that is {verdict} than the global model alone: {scores}."
        ]
    if all(each["validation_global"] is None for each in parts):
        return [f"{note} A value needs min_rows={model.min_partition_rows:,} training rows."]
    return [f"{note} None was clearly better than the global model on its validation rows."]
