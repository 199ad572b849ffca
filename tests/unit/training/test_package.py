"""A package answers as it did when it was made, or is refused."""

from __future__ import annotations

import shutil
import subprocess
import sys
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

import numpy as np
import orjson
import pytest
import xgboost

from tests.support.paths import ROOT
from tests.support.training.learnable_flights import flights_frame, flights_plan
from tondo.features import col, lit, query_time, ref
from tondo.features.errors import BadInput, Conflict, DamagedData, DefinitionError, NotFound
from tondo.features.language.expressions import Expr
from tondo.features.language.zones import TZDATA_VERSION
from tondo.training.package import (
    Package,
    PackageContent,
    bins_of,
    compile_rows,
    compile_table,
    load_package,
    matrix_columns,
    tree_digest,
    validate_in_child,
    write_package,
)
from tondo.training.package.answer import Answer
from tondo.training.package.columns import MatrixColumn
from tondo.training.package.manifest import parse_manifest
from tondo.training.package.parity import TOLERANCE
from tondo.training.package.samples import (
    PREDICTION_COLUMN,
    recorded_scores,
    to_serving_rows,
    write_samples,
)

COLUMNS: dict[str, Expr] = {
    "mean_3h": ref("carrier_delay:mean_3h"),
    "to_boston": col("leg__dest") == "BOS",
    "evening": ref("leg:evening"),
    "pace": ref("leg:distance") / 100,
}
NAMES = [
    *("baseline.json", "manifest.json", "model.ubj", "samples.arrow"),
    "trees.safetensors",
]


def make_package(folder: Path, parameters: dict[str, object] | None = None) -> Package:
    plan, frame = flights_plan(), flights_frame(1_500)
    columns = matrix_columns(plan, COLUMNS)
    matrix = compile_table(plan, columns)(frame)
    settings = {"objective": "binary:logistic", "max_depth": 3, "nthread": 1, **(parameters or {})}
    label = np.maximum(frame["__label"].to_numpy(), 0.5 if "reg" in str(settings) else 0)
    booster = xgboost.train(settings, xgboost.DMatrix(matrix, label=label), 12)
    content = PackageContent(
        family="flights.arrival_delay",
        plan=plan,
        columns=columns,
        model=bytes(booster.save_raw("ubj")),
        objective=str(settings["objective"]),
        answer=Answer("probability" if "logistic" in str(settings) else "value"),
        samples=frame.slice(0, 60),
        reference={"leg__distance": bins_of(frame["leg__distance"].to_numpy())},
        score_rows=matrix[:500],
        primary_metric="auc",
    )
    return write_package(folder, content)


@pytest.fixture(scope="module")
def package(tmp_path_factory: pytest.TempPathFactory) -> Package:
    return make_package(tmp_path_factory.mktemp("made") / "package")


def test_a_package_predicts_its_samples_in_a_child(package: Package) -> None:
    """The trial in a child process finds every sample as it was recorded."""
    trial = validate_in_child(package.path, package.digest)
    assert (trial.rows, trial.largest_difference) == (60, 0.0)


def test_a_package_survives_being_loaded(package: Package) -> None:
    """Plan, columns, samples and baseline come back from the files alone."""
    loaded = load_package(package.path, package.digest)
    assert loaded.plan.fingerprint == flights_plan().fingerprint
    assert [c.name for c in loaded.manifest.columns] == list(COLUMNS)
    assert loaded.samples().column_names[-1] == PREDICTION_COLUMN
    assert loaded.baseline().features["leg__distance"].counts == (150,) * 10
    assert sum(loaded.baseline().scores[""].counts) == 500


def test_one_file_of_a_package_is_no_pickle(package: Package) -> None:
    """A package is UBJ, ONNX, tensors, Arrow and JSON, nothing else."""
    assert sorted(p.name for p in package.path.iterdir()) == NAMES


@pytest.mark.parametrize("name", NAMES)
def test_one_flipped_byte_is_refused_before_parsing(
    package: Package, tmp_path: Path, name: str
) -> None:
    """Whichever file a byte is flipped in, the package is not loaded and the error says why."""
    copy = shutil.copytree(package.path, tmp_path / "copy")
    content = bytearray((copy / name).read_bytes())
    content[len(content) // 2] ^= 1
    (copy / name).write_bytes(content)
    with pytest.raises(DamagedData, match="not the one that was registered"):
        load_package(copy, package.digest)


def test_a_hostile_native_file_is_refused_before_its_library_sees_it(tmp_path: Path) -> None:
    """A file that would end the process that parses it is an error with a hint."""
    package = make_package(tmp_path / "package", {"rate_drop": 0.5})
    assert package.manifest.parity.served == "xgboost"
    (package.path / "model.ubj").write_bytes(b"{L" + (1 << 28).to_bytes(8, "big"))
    with pytest.raises(DamagedData, match=r"failed its validation: the file is truncated"):
        validate_in_child(package.path, tree_digest(package.path))


def test_a_changed_prediction_fails_the_trial(package: Package, tmp_path: Path) -> None:
    """Another model behind the same samples is noticed, digest or not."""
    other = make_package(tmp_path / "other", {"max_depth": 1})
    shutil.copy(package.path / "trees.safetensors", other.path / "trees.safetensors")
    with pytest.raises(DamagedData, match="differ from those recorded"):
        validate_in_child(other.path, tree_digest(other.path))


def test_predictions_of_another_release_may_be_rounded_otherwise(
    package: Package, tmp_path: Path
) -> None:
    """Both releases may differ from the library by the tolerance, so from each other by two."""
    copy = shutil.copytree(package.path, tmp_path / "copy")
    samples = package.samples()
    outputs, recorded = samples.drop_columns([PREDICTION_COLUMN]), recorded_scores(samples)
    write_samples(copy, outputs, recorded + 1.9 * TOLERANCE)
    assert validate_in_child(copy, tree_digest(copy)).largest_difference > TOLERANCE
    write_samples(copy, outputs, recorded + 3 * TOLERANCE)
    with pytest.raises(DamagedData, match="differ from those recorded"):
        validate_in_child(copy, tree_digest(copy))


def test_a_package_is_written_into_a_folder_of_its_own(package: Package) -> None:
    """A folder that exists is not written into."""
    with pytest.raises(Conflict):
        make_package(package.path)


def test_a_missing_package_is_not_found(tmp_path: Path) -> None:
    """A folder that is not there is not found."""
    with pytest.raises(NotFound):
        load_package(tmp_path / "none", "0" * 64)


def test_a_manifest_of_another_format_is_refused(package: Package, tmp_path: Path) -> None:
    """A manifest of a format not known here is damaged data with a hint, not a crash."""
    copy = shutil.copytree(package.path, tmp_path / "copy")
    data = orjson.loads((copy / "manifest.json").read_bytes())
    others: list[object] = [{**data, "format": 99}, {"format": 1}, []]
    for changed in others:
        (copy / "manifest.json").write_bytes(orjson.dumps(changed))
        with pytest.raises(DamagedData):
            load_package(copy, tree_digest(copy))


@pytest.mark.parametrize(
    ("objective", "served"),
    [
        *(("binary:logistic", "trees"), ("reg:squarederror", "trees")),
        *(("reg:absoluteerror", "trees"), ("count:poisson", "trees")),
    ],
)
def test_what_converts_exactly_is_served(tmp_path: Path, objective: str, served: str) -> None:
    """Where it gives the native scores, missing values included: as arrays, if it is all trees."""
    parity = make_package(tmp_path / "p", {"objective": objective}).manifest.parity
    assert parity.served == served, parity
    assert parity.largest_difference is not None
    assert parity.largest_difference <= TOLERANCE


def test_what_does_not_convert_is_served_natively(tmp_path: Path) -> None:
    """DART does not convert: XGBoost serves, the manifest says why, and no other file stays."""
    package = make_package(tmp_path / "p", {"rate_drop": 0.5})
    assert package.manifest.parity.reason
    assert not (package.path / "model.onnx").exists()
    assert validate_in_child(package.path, package.digest).rows == 60


def test_rows_and_table_give_one_matrix(package: Package) -> None:
    """Serving's rows and training's table become the same float32 matrix."""
    frame = flights_frame(300, seed=5)
    rows = to_serving_rows(package.plan, frame)
    np.testing.assert_array_equal(package.prepare(rows), package.prepare_table(frame))


def test_plain_columns_are_all_numbers_in_order() -> None:
    """Without declared columns every numeric output is one, text is left out."""
    plan = flights_plan()
    columns = matrix_columns(plan)
    assert [c.name for c in columns] == [
        "carrier_delay__mean_3h",
        "carrier_delay__flights_3h",
        "leg__distance",
        "leg__evening",
    ]
    matrix = compile_rows(plan, columns)([(None, 3, 1e300, True, "BOS")])
    largest = np.finfo(np.float32).max
    np.testing.assert_array_equal(matrix, np.array([[np.nan, 3, largest, 1]]))


@pytest.mark.parametrize(
    ("expr", "what"),
    [
        (col("leg__distence"), "leg__distance"),
        (lit(datetime(2013, 1, 1, tzinfo=UTC)), "cannot read"),
        (query_time().hour(), "query_time"),
    ],
)
def test_columns_that_cannot_be_are_refused_when_defined(expr: Expr, what: str) -> None:
    """An unknown output, a time, and the time asked for are errors with a hint."""
    with pytest.raises(DefinitionError, match=what):
        matrix_columns(flights_plan(), {"x": expr})


def test_a_table_without_a_column_is_bad_input(package: Package) -> None:
    """A frame that lacks an output says which."""
    with pytest.raises(BadInput, match="leg__distance"):
        package.prepare_table(flights_frame(10).drop_columns(["leg__distance"]))


def test_packages_and_gallery_load_no_trainer() -> None:
    """Importing what serving imports loads neither Ray, XGBoost, torch nor matplotlib."""
    program = (
        "import sys, tondo.training.package, tondo.training.gallery\n"
        "heavy = {'ray', 'xgboost', 'torch', 'matplotlib', 'onnxmltools', 'sklearn'}\n"
        "print(sorted(heavy & set(sys.modules)))\n"
        "print([m for m in sys.modules if m.startswith('tondo.training.trainers')])"
    )
    done = subprocess.run(
        [sys.executable, "-c", program], cwd=ROOT, capture_output=True, text=True, check=True
    )
    assert done.stdout.split("\n")[:2] == ["[]", "[]"]


def test_a_manifest_records_the_time_zone_database(
    package: Package, caplog: pytest.LogCaptureFixture
) -> None:
    """Only if it uses zones, which keeps other digests; another version is reported when read."""
    assert "tzdata" not in package.manifest.data()
    column = MatrixColumn("hour", col("at").in_zone("Asia/Tokyo").hour())
    data = replace(package.manifest, columns=(column,)).data()
    assert data["tzdata"] == TZDATA_VERSION
    assert parse_manifest(data | {"tzdata": "1999a"}).data()["tzdata"] == "1999a"
    assert "trained with time zone database 1999a" in caplog.text
