"""Many rows at once get what each would have got online at its time."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tests.support.app.batch_predictions import CLASSES, NOON, ROWS, Q, predict, spine
from tests.support.app.batch_predictions import platform as platform
from tests.support.app.batch_predictions import version as version
from tests.support.findings.texts import finding_texts
from tests.support.training.learnable_flights import flights_library
from tests.support.training.made_packages import FAMILY
from tests.unit.conftest import create_table, times
from tondo.app.catalog.changes import Put
from tondo.app.catalog.resources import make, resource_from_definition
from tondo.app.data.features.service.online import materialize
from tondo.app.errors import BadInput, Conflict
from tondo.app.governance.audit.service.log import list_changes
from tondo.app.installation.compose import Platform
from tondo.app.installation.table_owners import resolve_batch_table
from tondo.features import Source
from tondo.serving.batch import OUTPUT_COLUMNS
from tondo.serving.models.desired import DesiredModel
from tondo.serving.models.loader import ReplicaLoader
from tondo.serving.prediction_logs.buffer import table_name
from tondo.training.gallery import ModelVersion
from tondo.training.package.answer import PREDICTED_CLASS


def test_a_batch_gives_what_online_answers(
    platform: Platform, version: ModelVersion, tmp_path: Path
) -> None:
    """Every row has the score of a request at its time, its own columns, and who scored it."""
    pq.write_table(spine(), tmp_path / "rows.parquet", row_group_size=2)
    done = predict(platform, version, tmp_path / "rows.parquet", tmp_path / "out.parquet")
    found = pq.read_table(tmp_path / "out.parquet")
    added = [name for name in found.column_names if name != PREDICTED_CLASS]
    assert (done["rows"], added) == (5, [*spine().column_names, *OUTPUT_COLUMNS])
    assert found.column("model_version").to_pylist() == [3] * 5
    assert set(found.column("model_digest").to_pylist()) == {version.digest}

    materialize(platform, flights_library().view("carrier_delay"), NOON + 1, lambda *_: None)
    reads = platform.online()
    loader = ReplicaLoader(reads, reads, platform.clock, cache_us=0, shared_us=0)
    path = platform.artifacts().path(version.digest)
    online = loader.model(DesiredModel("late", 3, str(path), version.digest))
    scored = online.score(ROWS, Q)
    answers = found.to_pydict(maps_as_pydicts="strict")
    assert answers["prediction"] == scored.predictions
    assert answers.get(PREDICTED_CLASS, []) == list(scored.classes)


@pytest.mark.parametrize("version", [CLASSES], indirect=True)
def test_k_needs_a_model_with_candidates(platform: Platform, version: ModelVersion) -> None:
    with pytest.raises(BadInput, match="has no candidates"):
        predict(platform, version, "a.csv", "b.csv", k=3)


@pytest.mark.parametrize("version", [CLASSES], indirect=True)
def test_a_batch_reads_and_writes_the_lake_once(platform: Platform, version: ModelVersion) -> None:
    """Rows of a table become rows of another; a run that is repeated adds nothing."""
    lake = platform.lake()
    create_table(lake, "lake.asked", spine())
    predict(platform, version, "lake.asked", "lake.answers")
    for run in ("run-1", "run-2"):
        assert predict(platform, version, "lake.asked", "lake.answers", run)["rows"] == 0
    assert lake.scan("lake.answers").num_rows == 5


@pytest.mark.parametrize("version", [CLASSES], indirect=True)
def test_predictions_in_the_lake_count_towards_the_quota(
    platform: Platform, version: ModelVersion
) -> None:
    """A batch that does not fit leaves no table."""
    create_table(platform.lake(), "lake.asked", spine())
    with platform.catalog_writer("a test") as catalog:
        catalog.write([Put(make("Quota", "teams", {"given": "*", "rows_per_day": 9}), 0)])
    predict(platform, version, "lake.asked", "lake.answers")
    with pytest.raises(Conflict, match="received 5 of 9 rows"):
        predict(platform, version, "lake.asked", "lake.more")
    assert "lake.more" not in platform.lake().tables()


@pytest.mark.parametrize("version", [CLASSES], indirect=True)
def test_a_column_that_is_taken_is_said_before_anything_is_written(
    platform: Platform, version: ModelVersion, tmp_path: Path
) -> None:
    """Rows that have a prediction already are not mixed up with new ones."""
    rows = spine().append_column("prediction", pa.nulls(5, pa.float64()))
    pq.write_table(rows, tmp_path / "rows.parquet")
    with pytest.raises(BadInput, match="input column 'prediction' conflicts"):
        predict(platform, version, tmp_path / "rows.parquet", tmp_path / "out.parquet")
    assert not (tmp_path / "out.parquet").exists()


@pytest.mark.parametrize("version", [CLASSES], indirect=True)
def test_predictions_go_only_to_tables_of_their_project(
    platform: Platform, version: ModelVersion
) -> None:
    """A project's own name for a table is resolved, and the audit log has every attempt."""
    create_table(platform.lake(), "lake.asked", spine())
    tables = {"loans": "lake.loans", "scores": "lake.scores", "shop.scores": "lake.shop.scores"}
    resources = [make("Project", name, {}, project=name) for name in ("bob", "shop")]
    resources.append(make("ModelFamily", FAMILY, {"service": "late"}, project="shop"))
    for name, table in tables.items():
        source = resource_from_definition(Source(name, table=table, event_time="event_time"))
        resources.append(replace(source, project="shop" if "shop" in name else "bob"))
    with platform.catalog_writer("a test") as catalog:
        catalog.write([Put(each, 0) for each in resources])
    predict(platform, version, "lake.asked", "lake.batch", project="bob")
    lake = platform.lake()
    for table in ("lake.loans_dead_letters", table_name(FAMILY)):
        with pytest.raises(Conflict, match="is reserved"):
            predict(
                platform, version, "lake.asked", table, project="bob" if "loans" in table else ""
            )
    for name in ("loans", "batch", "scores", "bob.new"):
        done = predict(platform, version, "lake.asked", f"lake.{name}", project="shop")
        assert done["out"] == ("lake.bob.shop.new" if "." in name else f"lake.shop.{name}")
        assert finding_texts(done) == [f"In project shop, lake.{name} is stored as {done['out']}."]
    again = predict(platform, version, "lake.asked", "lake.batch")
    assert (again["out"], again["rows"]) == ("lake.shop.batch", 0)
    assert lake.describe("lake.batch").rows == 5
    assert resolve_batch_table(platform, "shop", "lake.batch") == "lake.shop.batch"
    entries = [each for each in list_changes(platform) if each["action"].startswith("predict")]
    outcomes = ["done", "failed", "failed", *["done"] * 5]
    assert [each["outcome"] for each in entries] == outcomes


@pytest.mark.parametrize("version", [CLASSES], indirect=True)
@pytest.mark.parametrize("field", ["event_time", "available_at"])
def test_a_source_gets_no_predictions_without_its_times(
    platform: Platform, version: ModelVersion, field: str
) -> None:
    """The column may be missing, have nulls, or have another type."""
    gaps = times([Q] * 5).take(pa.array([0, 1, None, 3, 4]))
    create_table(platform.lake(), "lake.asked", spine().append_column("gaps", gaps))
    for column, missing in {"absent": 5, "gaps": 1, "dest": 5}.items():
        about = {"event_time": "event_time", field: column}
        source = resource_from_definition(Source(column, table=f"lake.{column}", **about))
        with platform.catalog_writer("a test") as catalog:
            catalog.write([Put(source, 0)])
        with pytest.raises(BadInput, match=f"'{column}'; {missing} of 5 rows are missing it"):
            predict(platform, version, "lake.asked", f"lake.{column}")
        assert f"lake.{column}" not in platform.tables()
