"""A table gets one prediction for each row, whatever happens to the rows and to the runs."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from random import Random
from unittest.mock import patch

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.app.batch_predictions import CLASSES, ROWS, Q, predict, spine
from tests.support.app.batch_predictions import platform as platform
from tests.support.app.batch_predictions import version as version
from tests.support.app.nightly_shop import Killed
from tests.unit.conftest import times
from tondo.app.installation.pending_erasures import edit_pending
from tondo.app.installation.table_owners import TABLE_PROJECT_KEY
from tondo.app.models.batch.service import scoring, to_table
from tondo.app.models.batch.service.input_rows import InputTable
from tondo.app.models.batch.service.new_rows import RowIdentity
from tondo.app.models.batch.service.predicting import output_project
from tondo.features.durations import DAY, HOUR
from tondo.features.offline.lake import Condition, TableSpec
from tondo.features.values.time_ranges import END, START
from tondo.serving import batch

one_model = pytest.mark.parametrize("version", [CLASSES], indirect=True)
SCHEMA = pa.schema({"id": pa.string(), "key": pa.int32(), "outcome": pa.float32()})
ROW = st.tuples(
    st.sampled_from([None, None, "a", "b"]),
    st.sampled_from([1, 2, None]),
    st.sampled_from([0.5, None]),
)


@given(st.lists(ROW, max_size=9), st.lists(ROW, max_size=9), st.booleans())
def test_new_rows_are_those_left_after_pairing(rows, scored, has_ids):
    def table(values):
        return pa.Table.from_pylist(
            [dict(zip(SCHEMA.names, v, strict=True)) for v in values], SCHEMA
        )

    def exact(row):
        return row[0] if has_ids and row[0] else row

    ids = [exact(row) for row in rows]
    new = [i for i, key in enumerate(ids) if isinstance(key, tuple) or key not in ids[:i]]
    others = [*scored]
    for key in (exact, lambda row: row[0] if has_ids and row[0] else row[1]):
        for index in [*new]:
            if (twin := next((r for r in others if key(r) == key(rows[index])), None)) is not None:
                new.remove(index), others.remove(twin)
    identity = RowIdentity(SCHEMA, ["id"] * has_ids, ["key"])
    mask = identity.find_new([table(rows[:2]), table(rows[2:])], [table(scored)])
    assert mask.nonzero()[0].tolist() == new


def some_rows(random):
    rows = [{**random.choice(ROWS), "note": None} for _ in range(random.randrange(1, 6))]
    moments = [Q - random.randrange(6) * DAY - random.choice([0, HOUR]) for _ in rows]
    schema = spine().schema.remove(4).append(pa.field("note", pa.string()))
    return pa.Table.from_pylist(rows, schema).append_column("event_time", times(moments))


@one_model
@pytest.mark.parametrize("seed", range(3))
def test_any_order_of_loads_and_runs_scores_each_row_once(platform, version, seed):
    random, lake, expected = Random(seed), platform.lake(), Counter()
    lake.create(TableSpec("lake.rows", some_rows(random).schema))

    def counts(table, where=()):
        rows = lake.scan(table, columns=spine().column_names, where=where).to_pylist()
        return Counter(tuple(row.values()) for row in rows)

    for step in range(8):
        lake.append("lake.rows", some_rows(random))
        if (event := random.choice(["compact", "fill in", "", ""])) == "compact":
            lake.compact("lake.rows")
        elif event == "fill in":
            rows = lake.scan("lake.rows")
            rows = rows.set_column(4, "note", pa.repeat(f"known since {step}", len(rows)))
            lake.replace("lake.rows", [Condition("event_time", "<=", Q)], rows)
        span = random.choice([(START, END), (START, Q - DAY), (Q - 3 * DAY, Q - HOUR // 2)])
        bounds = [Condition("event_time", ">=", span[0]), Condition("event_time", "<", span[1])]
        before = expected.total()
        expected |= counts("lake.rows", bounds)
        result = predict(platform, version, "lake.rows", "lake.scores", f"run-{step}", span=span)
        assert (counts("lake.scores"), result["rows"]) == (expected, expected.total() - before)


@one_model
def test_a_run_reads_only_the_days_that_changed(platform, version):
    lake = platform.lake()
    lake.create(TableSpec("lake.rows", spine().schema))
    lake.append("lake.rows", [spine(Q - day * DAY) for day in range(30)])
    predict(platform, version, "lake.rows", "lake.scores")
    lake.compact("lake.rows")
    lake.append("lake.rows", spine(Q - 9 * DAY))
    with patch.object(InputTable, "read", autospec=True, side_effect=InputTable.read) as read:
        assert predict(platform, version, "lake.rows", "lake.scores", "run-2")["rows"] == 5
    day = Q // DAY - 9
    assert read.call_args.args[1] == ((day * DAY, (day + 1) * DAY),)


@one_model
def test_a_file_is_scored_once_by_a_family_and_once_by_a_named_version(platform, version, tmp_path):
    pq.write_table(spine(), file := tmp_path / "rows.parquet")
    runs = [(version, False), (version, True), (newer := replace(version, version=4), False)]
    counts = [
        predict(platform, model, file, "lake.scores", f"run-{index}", is_pinned=is_pinned)["rows"]
        for index, (model, is_pinned) in enumerate([*runs, (newer, True), (newer, True)])
    ]
    assert counts == [5, 0, 0, 5, 0]


@one_model
def test_a_killed_run_continues_after_its_finished_steps(platform, version):
    lake = platform.lake()
    lake.create(TableSpec("lake.rows", spine().schema))
    lake.append("lake.rows", spine())
    with patch.object(to_table._TableRun, "_commit", side_effect=Killed), pytest.raises(Killed):
        predict(platform, version, "lake.rows", "lake.scores")
    assert "lake.scores" not in lake.tables()
    lake.append("lake.rows", spine(Q - HOUR).slice(3))
    with (
        patch.object(batch, "score_table", wraps=batch.score_table) as score,
        patch.object(scoring, "create_join", wraps=scoring.create_join) as join,
    ):
        assert predict(platform, version, "lake.rows", "lake.scores", "run-2")["rows"] == 7
    assert (join.call_count, [len(call.args[3]) for call in score.call_args_list]) == (1, [2])
    assert {*lake.scan("lake.scores")["run"].to_pylist()} == {"run-2", "run-2.2"}
    assert not [*platform.home.reports.iterdir()]


@one_model
def test_rows_that_are_erased_during_a_run_are_not_written(platform, version):
    lake, commit = platform.lake(), to_table._TableRun._commit
    lake.create(TableSpec("lake.rows", spine().schema))
    lake.append("lake.rows", spine())

    def erase_first(*arguments):
        if lake.erase("lake.rows", ["dest"], lambda rows: pa.compute.equal(rows[0], "BOS")).rows:
            with edit_pending(platform.home) as pending:
                pending.stale_tables = ["lake.other"]
        return commit(*arguments)

    with patch.object(to_table._TableRun, "_commit", erase_first):
        predict(platform, version, "lake.rows", "lake.scores")
    assert sorted(lake.scan("lake.scores")["dest"].to_pylist()) == ["MIA", "ORD", "XYZ"]


@one_model
def test_a_table_of_an_earlier_release_gets_only_its_missing_rows(platform, version, tmp_path):
    """Such a table has the columns of a file of predictions, and no record of its runs."""
    pq.write_table(spine()[:3], tmp_path / "old.parquet")
    pq.write_table(spine(), tmp_path / "new.parquet")
    predict(platform, version, tmp_path / "old.parquet", tmp_path / "scores.parquet")
    old_rows, lake = pq.read_table(tmp_path / "scores.parquet"), platform.lake()
    lake.create(TableSpec("lake.scores", old_rows.schema))
    lake.append(
        "lake.scores",
        old_rows,
        summary={TABLE_PROJECT_KEY: output_project(platform, "", version.family)},
    )
    assert predict(platform, version, tmp_path / "new.parquet", "lake.scores", "run-2")["rows"] == 2
    assert lake.scan("lake.scores")["predicted_at"].null_count == 3


@one_model
def test_equal_rows_of_two_tables_are_both_scored(platform, version):
    lake, counts = platform.lake(), []
    for name in ("lake.east", "lake.west"):
        lake.create(TableSpec(name, spine().schema))
        lake.append(name, spine())
    for index, name in enumerate(["lake.east", "lake.west"] * 2):
        result = predict(
            platform, version, name, "lake.scores", f"run-{index}", is_pinned=index > 1
        )
        counts.append(result["rows"])
    assert counts == [5, 5, 0, 0]
