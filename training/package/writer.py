"""Writes model packages."""

from __future__ import annotations

import zipfile
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import replace
from pathlib import Path

import orjson

from tondo.features.errors import Conflict
from tondo.training.package.answer import Answer
from tondo.training.package.arrays import Floats, Matrix
from tondo.training.package.baseline import Baseline, bins_of
from tondo.training.package.child import with_retries
from tondo.training.package.columns import MatrixColumn, category_sizes
from tondo.training.package.content import PackageContent
from tondo.training.package.digest import tree_digest
from tondo.training.package.manifest import Manifest, Parity
from tondo.training.package.own_code.archive import read_metadata
from tondo.training.package.own_code.checks import (
    reject_class_label_output,
    reject_unusable_results,
)
from tondo.training.package.own_code.independence import check_independence
from tondo.training.package.own_code.main import INTEGER
from tondo.training.package.package import (
    BASELINE_FILE,
    MANIFEST_FILE,
    WEIGHTS_FILE,
    Package,
    compiler_for,
    load_package,
)
from tondo.training.package.parity import check_parity, decide_parity
from tondo.training.package.partitions import PARTITIONS_FILE, Partitions, add_files
from tondo.training.package.runtimes import FILES, Runtime, open_runtime, temporary_model
from tondo.training.package.runtimes.partitions import open_partitioned
from tondo.training.package.samples import select_outputs, write_samples
from tondo.training.package.towers import tower_contents

_PARTITION_SAMPLES = 20


def write_package(folder: Path, content: PackageContent) -> Package:
    """Writes a package to a new folder and loads it.

    The parity check chooses the serving runtime. A two-tower model also gets nested ``query`` and
    ``item`` packages.

    Raises Conflict if the folder exists, DamagedData if the model's output is not of the declared
    kind, and BadInput if custom code makes batch-dependent predictions.
    """
    try:
        folder.mkdir(parents=True)
    except FileExistsError:
        raise Conflict(
            f"{folder} already exists", "Write each package into a new folder."
        ) from None
    (folder / FILES[content.framework]).write_bytes(content.model)
    if content.weights:
        (folder / WEIGHTS_FILE).write_bytes(content.weights)
    outputs = select_outputs(content.plan, content.samples)
    matrix = compiler_for(content.framework)(content.plan, content.columns)(outputs)
    parity, runtime = _select_runtime(folder, content, matrix)
    with closing(runtime), reject_unusable_results():
        sample_scores, holdout_scores = _score_and_validate(folder, content, runtime, matrix)
        if content.drift_rows is not None:
            holdout_scores = runtime.predict(content.drift_rows)
    write_samples(folder, outputs, sample_scores)
    scores = content.answer.series(holdout_scores)
    baseline = Baseline(
        content.reference, {name: bins_of(series) for name, series in scores.items()}
    )
    (folder / BASELINE_FILE).write_bytes(orjson.dumps(baseline.data()))
    manifest = Manifest(
        family=content.family,
        plan=content.plan,
        columns=content.columns,
        framework=content.framework,
        framework_version=content.framework_version,
        objective=content.objective,
        answer=content.answer,
        parity=parity,
        primary_metric=content.primary_metric,
        partition_column=_partition_column(content.partitions),
        has_exact_integers=content.framework == "python"
        and INTEGER in read_metadata(folder / FILES["python"])["columns"].values(),
    )
    (folder / MANIFEST_FILE).write_bytes(orjson.dumps(manifest.data()))
    for name, tower_content in tower_contents(content, folder / FILES[content.framework]).items():
        write_package(folder / name, tower_content)
    return load_package(folder, tree_digest(folder))


@contextmanager
def open_unpackaged(
    kind: str,
    model: bytes,
    partitions: Partitions | None,
    columns: Sequence[MatrixColumn],
    answer: Answer,
    parent: Path | None = None,
) -> Iterator[Runtime]:
    """Loads a model that has no package, from a temporary folder in ``parent``."""
    with temporary_model(kind, model, parent) as file:
        if partitions is None:
            runtime = with_retries(lambda: open_runtime(kind, file.parent, answer))
        else:
            with zipfile.ZipFile(file.parent / PARTITIONS_FILE, "w") as archive:
                for code, content in partitions.models().items():
                    archive.writestr(f"{code}/{file.name}", content)
            fallback = open_runtime(kind, file.parent)
            runtime = open_partitioned(fallback, file.parent, columns, partitions.column, answer)
        with closing(runtime):
            yield runtime


def _partition_column(partitions: Partitions | None) -> str:
    return partitions.column if partitions and partitions.models() else ""


def _write_partitions(folder: Path, content: PackageContent, samples: Matrix) -> None:
    """Each model has its own parity check, on the samples' other columns."""
    assert content.partitions is not None
    name, kind = content.partitions.column, content.framework
    sizes = category_sizes(
        [replace(each, categories=None) if each.name == name else each for each in content.columns]
    )
    with zipfile.ZipFile(folder / PARTITIONS_FILE, "w") as archive:
        for code, model in content.partitions.models().items():
            with temporary_model(kind, model, folder.parent) as file:
                decide_parity(file.parent, kind, samples[:_PARTITION_SAMPLES], sizes)
                add_files(archive, code, file.parent)


def _score_and_validate(
    folder: Path, content: PackageContent, runtime: Runtime, samples: Matrix
) -> tuple[Floats, Floats]:
    """Scores the samples and the ``score_rows``, and raises if the scores are invalid."""
    sample_scores, holdout_scores = runtime.predict(samples), runtime.predict(content.score_rows)
    content.answer.check(sample_scores)
    content.answer.check(holdout_scores)
    if content.framework == "python":
        check_independence(runtime, samples, sample_scores)
        reject_class_label_output(folder / FILES["python"], content.answer, holdout_scores)
    return sample_scores, holdout_scores


def _select_runtime(
    folder: Path, content: PackageContent, samples: Matrix
) -> tuple[Parity, Runtime]:
    """Runs the parity check and returns its result with the selected runtime."""
    kind, output_spec = content.framework, content.answer
    if kind in ("xgboost", "lightgbm"):
        parity = decide_parity(folder, kind, samples, category_sizes(content.columns))
        if not (name := _partition_column(content.partitions)):
            return parity, with_retries(lambda: open_runtime(parity.served, folder, output_spec))
        _write_partitions(folder, content, samples)
        fallback = with_retries(lambda: open_runtime(parity.served, folder))
        return parity, open_partitioned(fallback, folder, content.columns, name, output_spec)
    runtime = with_retries(lambda: open_runtime(kind, folder, output_spec))
    return check_parity(
        folder,
        kind,
        content.score_rows,
        content.expected,
        output_spec,
        runtime,
        is_own_network=bool(content.weights),
    ), runtime
