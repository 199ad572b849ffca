"""The online commands over a real lake and a real online store, without a cluster."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tests.conftest import Tondo
from tests.support.app.online_jobs import (
    ASKED,
    EVENTS,
    HISTORY,
    LIBRARY,
    NOON,
    ROW,
    SOURCE,
    VIEW,
    nothing,
    plan,
)
from tests.support.findings.texts import finding_texts
from tests.support.logged import logged
from tests.support.training.made_packages import put
from tests.unit.conftest import create_table
from tondo.app.data.features.service.ingest import ingest_source
from tondo.app.data.features.service.materializing import materialize_with_older_versions
from tondo.app.data.features.service.online import flush_to_lake, materialize, read_online_features
from tondo.app.errors import Conflict, NotFound
from tondo.app.governance.erasure.service.locations import mark_erased
from tondo.app.installation.compose import Platform, open_platform
from tondo.app.installation.settings import load_settings
from tondo.app.monitoring.quality.service.served_check import (
    check_consistency,
    consistency_gate,
    get_prediction_record,
)
from tondo.features import (
    FeatureService,
    FeatureView,
    col,
    mean,
)
from tondo.features.algebra.state import EntityState
from tondo.features.algebra.view import ViewAlgebra
from tondo.features.batch.view_test import events_table
from tondo.features.definitions.library import Library
from tondo.features.durations import HOUR, MINUTE
from tondo.features.errors import BadInput
from tondo.features.offline.lake import source_table_spec
from tondo.features.offline.shuffle import row_sample, spill
from tondo.features.online.provenance import Head
from tondo.features.online.reader import FeatureReader
from tondo.features.online.view_ids import view_id
from tondo.features.testing import ManualClock
from tondo.features.values.dtypes import to_arrow
from tondo.serving.inputs.degradation import compute_degradation
from tondo.serving.inputs.plan import request_shape
from tondo.serving.models.model import LoadedModel, RespondingVersion, ScoreResult
from tondo.serving.prediction_logs.records import PredictionEntry
from tondo.training.gallery import ModelVersion

NULL_KEY_VALUES = 6  # of served_and_logged; they depend on no events
COLUMNS = [f"{role}__{name}" for role in ("spent", "prev") for name in VIEW.features]


@pytest.fixture
def platform(tondo_home: Path) -> Platform:
    """An installation at noon, with four events in its lake."""
    made = Platform(load_settings(None), ManualClock(NOON))
    lake = made.lake()
    lake.create(source_table_spec(SOURCE))
    lake.append("lake.src", events_table(SOURCE, EVENTS))
    return made


@pytest.fixture
def online(platform: Platform) -> Platform:
    """The same with the view online."""
    materialize(platform, VIEW, NOON, nothing)
    return platform


def get(platform: Platform, q: int | None = None, explain: bool = False, **row: Any) -> Any:
    """Online values of a row."""
    return read_online_features(platform, plan(), [{**ROW, **row}], q, explain)[0]


def test_from_the_lake_to_values(platform: Platform) -> None:
    """Materialized, then read: values, and states for each of them."""
    done = materialize(platform, VIEW, NOON, nothing)
    (remark,) = finding_texts(done)
    assert [each["code"] for each in done.pop("findings")] == ["value-errors"]
    assert "spent:big in 1 of 2 entities" in remark
    assert done == {"view": f"spent@{VIEW.fingerprint}", "version": 1, "cut": NOON, "keys": 2}
    found = get(platform)
    assert list(found) == ["values", "states"]
    assert list(found["values"]) == [*COLUMNS, "asked__over", "asked__prev"]
    assert {name: found["values"][f"spent__{name}"] for name in HISTORY} == HISTORY
    assert found["values"]["asked__over"] is True
    assert found["values"]["prev__n"] == found["values"]["asked__prev"] == 1
    states = found["states"]
    assert states.pop("spent__big") == "error"
    assert set(states.values()) == {"value"}


def test_unknown_and_null_keys(platform: Platform) -> None:
    """Absent, counts as 0; a null key is absent, and nothing at all.

    Before anything is online, each value is an error, never a null that looks like no events.
    """
    found = get(platform)
    assert (set(found["values"].values()), set(found["states"].values())) == ({None}, {"error"})
    materialize(platform, VIEW, NOON, nothing)
    found = get(platform, k="z", prev_k=None)
    assert found["values"]["spent__n"] == 0
    assert found["values"]["prev__n"] is None
    assert {found["states"][name] for name in COLUMNS} == {"absent"}


def test_where_values_came_from(online: Platform) -> None:
    """By feature: value, state, substitute, time, and the version with its cut."""
    found = get(online, explain=True)
    assert list(found) == ["values", "states", "provenance"]
    assert found["provenance"]["spent__mean"] == {
        "value": 1.5,
        "state": "value",
        "substitute": "none",
        "at": "2013-11-01T12:00:00+00:00",
        "position": {"version": 1, "cut": NOON, "offsets": [0]},
        "tier": "store",
        "age_s": 0.0,
    }


def test_the_past_is_answered_offline(online: Platform) -> None:
    """Before the cut, with the states that it had then, from a snapshot that is named."""
    online.clock.advance(HOUR)  # type: ignore[attr-defined]
    before = get(online, NOON - MINUTE, explain=True)
    assert before["values"]["spent__n"] == 0
    assert before["values"]["spent__mean"] == 1.0
    assert before["values"]["spent__last_at"] == "2013-11-01T10:00:00+00:00"
    assert before["values"]["spent__big"] == 2**62
    assert before["values"]["asked__over"] is False
    assert (before["states"]["spent__n"], before["states"]["spent__mean"]) == ("empty", "value")
    assert before["offline"]["snapshots"] == {
        "lake.src": online.lake().describe("lake.src").snapshot
    }
    assert before["provenance"]["spent__mean"]["position"] is None
    after = get(online, NOON - MINUTE + 1)
    assert (after["values"]["spent__n"], after["values"]["spent__mean"]) == (1, 1.5)
    assert after["states"]["spent__big"] == "error"
    long_ago = get(online, NOON - 2 * HOUR)
    assert {long_ago["states"][name] for name in COLUMNS} == {"absent"}
    null = get(online, NOON - MINUTE, k=None)
    assert null["states"]["spent__n"] == "absent"
    assert null["values"]["spent__n"] is None


def test_what_the_stream_has_passed_is_answered_offline(online: Platform) -> None:
    """A question from before the newest streamed event is not moved behind it, nor guessed."""
    store, algebra = online.online(), ViewAlgebra(VIEW)
    (version,) = store.versions(view_id(VIEW))
    late = {**EVENTS[0], "n": 1, "at": NOON + HOUR, "known": NOON + HOUR}
    (row,) = algebra.rows(events_table(SOURCE, [late]))
    state = EntityState(algebra.slots)
    state.add(row)
    head = Head(1, NOON + HOUR, NOON + HOUR)
    store.write_head(version, 0, [(row.key, state.pack())], head)
    passed = get(online, NOON + 10 * MINUTE, explain=True)
    assert passed["values"]["spent__n"] == 1
    assert passed["values"]["spent__age"] == 2_400.0
    assert "offline" in passed
    after = get(online, NOON + HOUR + 1)
    assert after["values"]["spent__age"] == 1e-6


def test_a_cut_in_the_future_is_refused(platform: Platform) -> None:
    """By the platform's clock; nothing comes online."""
    with pytest.raises(BadInput, match="the cutoff time is in the future"):
        materialize(platform, VIEW, NOON + 1, nothing)
    assert set(get(platform)["states"].values()) == {"error"}


def test_one_materialization_of_a_view_at_a_time(platform: Platform) -> None:
    """A second one is told so and changes nothing; the next one after it finds the view free."""
    refused: list[str] = []

    def again(what: str, done: int, total: int) -> None:
        with pytest.raises(Conflict, match="is materializing spent@") as error:
            materialize(platform, VIEW, NOON - HOUR, nothing)
        refused.append(error.value.hint)

    first = materialize(platform, VIEW, NOON, again)
    assert refused == ["Try again when that process has finished."]
    assert [v.cut for v in platform.online().versions(view_id(VIEW))] == [NOON]
    assert (first["version"], materialize(platform, VIEW, NOON, nothing)["version"]) == (1, 2)


def test_a_second_command_waits_for_the_first(tondo: Tondo, shop: Path) -> None:
    """Otherwise, a schedule that meets a command would fail and raise an alert."""
    assert tondo("apply", shop, "--yes").code == 0
    Path("a.csv").write_text("card,amount,paid_at\na,1.0,2013-01-01T00:00:00Z\n")
    assert tondo("features", "ingest", "payments", "a.csv").code == 0
    load = partial(materialize_with_older_versions, open_platform(), "spending", None)
    others, has_met = [], threading.Event()

    def start_another(*_) -> None:
        if not others:
            others.append(pool.submit(load, lambda *_: has_met.set()))
            others[0].add_done_callback(lambda _: has_met.set())
            assert has_met.wait(60)

    with ThreadPoolExecutor() as pool:
        assert (load(start_another)["version"], others[0].result()["version"]) == (1, 2)


def test_the_command_says_which_kind_of_load_it_did(tondo: Tondo, shop: Path) -> None:
    assert tondo("apply", shop, "--yes").code == 0
    command = ("features", "materialize", "spending")
    for card in "ab":
        Path(f"{card}.csv").write_text(f"card,amount,paid_at\n{card},1.0,2013-01-01T00:00:00Z\n")
        assert tondo("features", "ingest", "payments", f"{card}.csv").code == 0
        output = tondo(*command).out
    assert "2 entities, 1 updated" in output
    assert "updatedKeys" not in tondo(*command, "--full", "-o", "json").data
    earlier = tondo(*command, "--until", "2014-01-01T00:00:00Z")
    assert "needed a full load: the cutoff time is earlier" in earlier.err


def test_unmaterialized_file_rows_are_reported(tondo: Tondo, shop: Path) -> None:
    """A stream does not have them: when they come in, and when a cut leaves them out."""
    definitions, table = shop / "definitions.py", 'table="lake.payments"'
    streamed = definitions.read_text().replace(table, f'{table}, stream="p"')
    definitions.write_text(streamed)
    assert tondo("apply", shop, "--yes").code == 0
    rows = "a,1.0,2013-01-01T00:00:00Z\na,3.0,2013-01-01T01:00:00Z\n"
    Path("paid.csv").write_text(f"card,amount,paid_at\n{rows}")
    ingest = ("features", "ingest", "payments", "paid.csv", "-o", "json")
    bring = ("features", "materialize", "spending", "-o", "json")
    assert "toMaterialize" not in tondo(*ingest).data  # it is not online at all
    early, now = tondo(*bring, "--until", "2013-01-01T01:00:00Z"), tondo(*bring)
    again, known = tondo(*ingest, "--again", "--allow-duplicates"), tondo(*ingest)
    assert again.data["toMaterialize"] == ["spending"]
    assert "online yet. Run: tondo features materialize spending" in again.err
    assert "toMaterialize" not in known.data
    assert early.data["leftOut"] == 1
    assert "without 1 rows from files" in early.err
    assert ("leftOut" in now.data, now.err.count("from files")) == (False, 0)


def served_and_logged(platform: Platform, spoil: float | None = None, at: int = NOON) -> None:
    """Three answers in the prediction log; the last one's mean may be another."""
    shape = request_shape(plan())
    reader = FeatureReader(plan(), platform.online(), cache_us=0, clock=platform.clock)
    loaded = LoadedModel(RespondingVersion("f", 1), "d", shape, reader, lambda rows: None, None)  # type: ignore
    rows: list[dict[str, Any]] = [ROW, {**ROW, "k": "z"}, {**ROW, "k": "c", "prev_k": None}]
    served = reader.read(rows, [at] * 3)
    if spoil is not None:
        (row := served[2]).values[1] = spoil
        served = served.patch({2: row})
    scored = ScoreResult([0.5] * 3, served, compute_degradation(shape.outputs, served))
    records = logged(PredictionEntry("r", loaded.version, loaded.plan, rows, at, scored, 7))
    create_table(platform.lake(), "lake.predictions_f", records)


def test_what_was_served_is_checked(online: Platform) -> None:
    """All of it is what offline makes of the same position; errors are not compared."""
    served_and_logged(online)
    found = check_consistency(online, LIBRARY, "svc", nothing)
    assert (found["service"], found["rows"], found["mismatches"]) == ("svc", 3, 0)
    assert found["values"] == 3 * 12 - 1
    assert found["differences_at_q"] == 0
    assert found["gap"] == {"p50": 0.0, "p99": 0.0, "max": 0.0}
    assert [column["column"] for column in found["columns"]][:2] == ["spent__n", "spent__mean"]


def test_a_sampled_consistency_check_says_so(
    online: Platform, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Spilling changes nothing and leaves no files; sampling is reported."""
    served_and_logged(online, spoil=24.0)
    complete = check_consistency(online, LIBRARY, "svc", nothing)
    assert "sampled_from" not in complete
    monkeypatch.setattr(spill, "MAX_BUFFERED_ROWS", 1)
    assert check_consistency(online, LIBRARY, "svc", nothing) == complete
    assert not list(online.home.training_sets.iterdir())
    monkeypatch.setattr(row_sample, "MAX_SAMPLE_ROWS", 2)
    sampled = check_consistency(online, LIBRARY, "svc", nothing)
    assert (sampled["rows"], sampled["sampled_from"]) == (2, 3)


def test_a_mismatched_value_is_reported(online: Platform) -> None:
    """The column, and how far it is off."""
    served_and_logged(online, spoil=24.0)
    found = check_consistency(online, LIBRARY, "svc", nothing)
    assert found["mismatches"] == found["differences_at_q"] == 1
    (wrong,) = [column for column in found["columns"] if column["different"]]
    assert (wrong["column"], wrong["differences_at_q"]) == ("spent__mean", 1)
    assert wrong["smape"] == pytest.approx(1.0 / 2)


def test_a_model_is_checked_against_its_training_definitions(online: Platform) -> None:
    """A view that means something else by now does not make wrong what was served before."""
    served_and_logged(online)
    doubled = {**VIEW.features, "mean": mean(col("x") * 2)}
    now = FeatureView(VIEW.name, entity=VIEW.entity, source=SOURCE, features=doubled)
    service = FeatureService("svc", [now, now.as_("prev", key={"k": "prev_k"}), ASKED])
    library = Library.from_definitions([service])
    assert check_consistency(online, library, "svc", nothing)["mismatches"] > 0
    register(online)
    found = check_consistency(online, library, "svc", nothing)
    assert (found["rows"], found["values"], found["mismatches"]) == (3, 3 * 12 - 1, 0)


def register(platform: Platform) -> None:
    """Keeps the package of the version that has answered."""
    frame = pa.table({o.column: pa.nulls(9, to_arrow(o.dtype)) for o in plan().outputs})
    frame = frame.append_column("__label", pa.array([0.0, 1.0, 1.0] * 3))
    digest = put(platform.home.artifacts, plan(), frame, "spent__mean", "f")
    with platform.gallery_writer("the test") as gallery:
        gallery.create(ModelVersion("f", digest, "svc"))


def test_one_prediction_is_recomputed_from_its_own_events(online: Platform) -> None:
    """Of its features, only the spoilt one differs, and errors are not compared."""
    served_and_logged(online, spoil=24.0)
    register(online)
    rows = [
        get_prediction_record(online, request, has_recomputed=True)["features"]
        for request in ("r", "r/1", "r/2")
    ]
    known = [each for row in rows for each in row if each["same"] is not None]
    assert len(known) == 3 * 12 - 1
    (wrong,) = [each for each in known if not each["same"]]
    assert (wrong["feature"], wrong["value"]) == ("spent__mean", 24.0)
    assert wrong["recomputed"] == 8.0


def test_replaced_history_is_no_mismatch(online: Platform) -> None:
    """What was served of rows that are others now says nothing, until the view is online again."""
    served_and_logged(online)
    right = online.home.root / "right.parquet"
    pq.write_table(events_table(SOURCE, [{**EVENTS[0], "x": 5.0}]), right)
    span = (NOON - 3 * HOUR, NOON - HOUR)
    done = ingest_source(online, LIBRARY, SOURCE.name, [right], span=span, advance=nothing)
    assert (done["rows"], done["replaced"]) == (1, 1)
    found = check_consistency(online, LIBRARY, "svc", nothing)
    assert (found["values"], found["mismatches"]) == (0, 0)
    assert found["left_out"] == 3 * 12
    assert "tondo features materialize spent" in finding_texts(found)[0]
    assert consistency_gate(online.home, online.clock, "svc", HOUR).refused
    online.clock.advance(MINUTE)  # type: ignore[attr-defined]
    materialize(online, VIEW, NOON + MINUTE, nothing)
    served_and_logged(online, at=NOON + MINUTE)
    found = check_consistency(online, LIBRARY, "svc", nothing)
    assert (found["values"], found["mismatches"]) == (3 * 12 - 1 + NULL_KEY_VALUES, 0)


def test_nothing_to_check(platform: Platform) -> None:
    """Nobody predicted: that is said, with what to do. Nothing is in memory either."""
    with pytest.raises(
        NotFound, match="no predictions have been logged for service 'svc'"
    ) as error:
        check_consistency(platform, LIBRARY, "svc", nothing)
    assert "Send a request" in error.value.hint
    assert flush_to_lake(platform, LIBRARY) == {}


def test_what_a_killed_materialization_left_is_removed(platform: Platform) -> None:
    """Its files can be as large as the table."""
    place = platform.home.run / "materialize"
    left = place / f"{view_id(VIEW)}.files" / "tondo-tail-x" / "events-0.arrow"
    left.parent.mkdir(parents=True)
    left.write_bytes(b"?")
    materialize(platform, VIEW, NOON, nothing)
    assert [path.name for path in place.iterdir()] == [view_id(VIEW)]


def test_requests_after_an_erasure_are_compared(online: Platform) -> None:
    """An erasure does not move the cut."""
    served_and_logged(online)
    mark_erased(online, SOURCE.table)
    served_and_logged(online, spoil=24.0, at=NOON + MINUTE)
    found = check_consistency(online, LIBRARY, "svc", nothing)
    assert (found["values"], found["mismatches"], found["left_out"]) == (
        35 + NULL_KEY_VALUES,
        1,
        31,
    )
    assert "erased from lake.src" in finding_texts(found)[0]


@pytest.mark.thorough
@pytest.mark.parametrize("row", [EVENTS[2], {**EVENTS[2], "x": 3.0}])
def test_a_backfill_neither_adds_nor_hides_mismatches(
    online: Platform, row: dict[str, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    def check() -> tuple[int, int]:
        found = check_consistency(online, LIBRARY, "svc", nothing)
        return found["values"], found["mismatches"]

    monkeypatch.setattr(spill, "MAX_BUFFERED_ROWS", 1)
    served_and_logged(online, spoil=24.0)
    register(online)
    online.clock.advance(MINUTE)  # type: ignore[attr-defined]
    online.lake().append(SOURCE.table, events_table(SOURCE, [row]))
    assert check() == (35, 1)
    explained = get_prediction_record(online, "r", has_recomputed=True)["features"]
    assert {each["same"] for each in explained} == {True, None}
    materialize(online, VIEW, NOON, nothing)  # the same cut, now with the row
    served_and_logged(online, spoil=24.0, at=NOON + MINUTE)
    assert check() == (70, 2)
    materialize(online, VIEW, NOON, nothing)  # drops the first version
    assert check() == (35 + NULL_KEY_VALUES, 1)


@pytest.mark.parametrize(("values", "code"), [(0, 1), (1, 0)])
def test_a_check_without_values_fails(
    tondo: Tondo, monkeypatch: pytest.MonkeyPatch, values: int, code: int
) -> None:
    client = SimpleNamespace(check=lambda _: {"values": values, "mismatches": 0})
    monkeypatch.setattr("tondo.app.data.features.commands.features.current_client", lambda: client)
    assert tondo("features", "check", "svc").code == code
