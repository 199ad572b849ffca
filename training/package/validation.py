"""Checks in a child process that a package reproduces the predictions recorded in it.

A malicious or damaged model file can crash the process that parses it. Its structure is therefore
checked as plain data first, and only then does its library load it, in the child process.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from dataclasses import asdict, dataclass
from functools import partial
from itertools import product
from pathlib import Path

import numpy as np
import orjson

from tondo.features.errors import DamagedData, Unfinished
from tondo.training.package.arrays import Floats
from tondo.training.package.child import (
    CHILD_TIMEOUT_S,
    check_environment,
    memory_for_model,
    run_in_subprocess,
)
from tondo.training.package.columns import input_names
from tondo.training.package.fork_server import ForkServer
from tondo.training.package.memory import measure_resident_bytes
from tondo.training.package.package import Package, load_package
from tondo.training.package.parity import (
    FLOAT32_TOLERANCE,
    RECORDED_TOLERANCE,
    max_score_difference,
)
from tondo.training.package.partitions import PartitionFiles
from tondo.training.package.row_limits import count_affordable_rows
from tondo.training.package.runtimes import FILES, temporary_model
from tondo.training.package.samples import recorded_scores, to_serving_rows

_TREE_SERVER = ForkServer(__name__, "tondo.training.package.structure.trees")


@dataclass(frozen=True, slots=True)
class Validation:
    """A validation result: the number of rows compared and the largest score difference.

    ``resident_bytes`` is the memory that the loaded model takes.
    """

    rows: int
    largest_difference: float
    resident_bytes: int


def prepare_validation() -> None:
    """Starts a fork server, which makes this process's validations of tree models faster."""
    _TREE_SERVER.start(check_environment())


def validate_in_child(path: Path, digest: str, *, timeout: float = CHILD_TIMEOUT_S) -> Validation:
    """Loads a package in a child process and predicts its samples, as rows and as a table.

    Raises DamagedData if the child crashes or rejects the package, or if the predictions differ
    from those recorded, and Unfinished if it is killed or takes longer than ``timeout`` seconds.
    """
    run = partial(
        run_in_subprocess,
        f"{__name__}:_compare",
        str(path.absolute()),
        digest,
        timeout=timeout,
        memory=memory_for_model(path / FILES["onnx"]),
    )
    try:
        output = run(server=_TREE_SERVER) if _has_only_trees(path) else run()
    except Unfinished as error:
        raise Unfinished(f"the package could not be validated: {error.what}", error.hint) from None
    except DamagedData as error:
        raise DamagedData(
            f"the package at {path} failed its validation: {error.what}",
            error.hint
            or "Train the model again. If the problem persists, check for mismatched library "
            "versions.",
        ) from None
    return Validation(**orjson.loads(output))


def _has_only_trees(path: Path) -> bool:
    """Other models need libraries that the server lacks, and may read the current environment."""
    kinds = {kind for kind, name in FILES.items() if any(path.rglob(name))}
    return kinds - {"xgboost", "lightgbm"} == {"trees"}


def compare_samples(path: Path, digest: str) -> Validation:
    """Predicts the samples in this process. Raises DamagedData if a prediction differs."""
    from tondo.training.package.structure import check_structure

    package = load_package(path, digest)
    for kind, file in _model_files(package):
        check_structure(kind, file, len(input_names(package.manifest.columns)))
    samples, runtime = package.samples(), package.open_runtime()
    tolerance = RECORDED_TOLERANCE
    if package.manifest.parity.served == "onnx":
        count = count_affordable_rows(runtime, package.prepare_table(samples[:1]))
        if min(count, runtime.rows_per_call) < len(samples):  # they may have shared one call
            samples, tolerance = samples[:count], FLOAT32_TOLERANCE
    expected_scores = package.manifest.answer.sort_quantiles(recorded_scores(samples))
    row_scores = runtime.predict(package.prepare(to_serving_rows(package.plan, samples)))
    table_scores = runtime.predict(package.prepare_table(samples))
    max_difference = max(
        difference_from_recorded(expected_scores, row_scores),
        difference_from_recorded(expected_scores, table_scores),
    )
    if max_difference > tolerance:
        raise DamagedData(f"predictions differ from those recorded by {max_difference:.2g}")
    resident_bytes = measure_resident_bytes(package)
    if package.is_refit:  # later training runs load the held-out model
        held_out = package.held_out()
        compare_samples(held_out.path, held_out.digest)
    return Validation(len(expected_scores), max_difference, resident_bytes)


def _model_files(package: Package) -> Iterator[tuple[str, Path]]:
    """Yields the kind and the path of every model file, not only of those that are served."""
    paths = ((kind, package.path / name) for kind, name in FILES.items())
    yield from ((kind, path) for kind, path in paths if path.exists())
    if package.manifest.partition_column:
        with closing(PartitionFiles(package.path)) as files:
            for code, (kind, name) in product(files, FILES.items()):
                if name in files.names[code]:
                    with temporary_model(kind, files.read(code, name)) as file:
                        yield kind, file


def difference_from_recorded(expected_scores: Floats, scores: Floats) -> float:
    """Returns the largest score difference, treating matching NaN or infinity as equal."""
    if expected_scores.shape != scores.shape:
        return float("inf")
    is_different = (expected_scores != scores) & ~(np.isnan(expected_scores) & np.isnan(scores))
    return max_score_difference(expected_scores[is_different], scores[is_different])


def _compare(path: str, digest: str) -> bytes:
    """Runs in the child process: compares the samples and returns the result as JSON."""
    return orjson.dumps(asdict(compare_samples(Path(path), digest)))
