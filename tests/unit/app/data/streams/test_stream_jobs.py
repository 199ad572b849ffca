"""``tondo features ingest --stream``: files through the event log, without a cluster."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from tondo.app.catalog.changes import Put
from tondo.app.catalog.resources import resource_from_definition
from tondo.app.catalog.view_versions import ActiveDefinitions
from tondo.app.data.features.service.online import materialize as bring_online
from tondo.app.data.features.service.online import read_online_features
from tondo.app.data.features.service.stream_ingest import ingest_stream
from tondo.app.data.streams.service.processors import source_for_stream
from tondo.app.errors import BadInput, Conflict, NotFound
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.features import Entity, FeatureService, FeatureView, Source, col, count, days
from tondo.features import sum as total
from tondo.features.definitions.library import Library, resolve
from tondo.features.online.materialize import materialize
from tondo.features.online.provenance import Version
from tondo.features.online.view_ids import view_id
from tondo.features.values.keys import key_bytes

DEFINITIONS = '''"""A streamed source."""

from tondo.features import Source

taps = Source(
    "taps",
    table="lake.taps",
    stream="taps",
    event_time="at",
    available_at="known",
    event_id="id",
    lateness=3_600_000_000,
    partitions=2,
    bucket_by="card",
    schema={"id": str, "card": str, "at": "time", "known": "time"},
)
'''
TAPS = Source("taps", table="lake.taps", stream="taps", event_time="at", available_at="known",
              event_id="id", partitions=2, bucket_by="card",
              schema={"id": str, "card": str, "at": "time", "known": "time"})  # fmt: skip
CARD = Entity("card", key="card")
VIEW = FeatureView("tapping", entity=CARD, source=TAPS, features={"n": count()})


def write(path: Path, *rows: str) -> Path:
    """A CSV file of taps."""
    path.write_text("id,card,at,known\n" + "".join(f"{row}\n" for row in rows))
    return path


def taps(count_: int, time: str = "2026-01-01T00:00Z") -> list[str]:
    """Rows of a few cards."""
    return [f"i{i},c{i % 4},{time}," for i in range(count_)]


@pytest.fixture
def platform(tmp_path: Path) -> Platform:
    """An installation without a cluster."""
    return Platform(load_settings().model_copy(update={"home": tmp_path / "h"}))


def ingest(platform: Platform, *files: Path, again: bool = False, source: Source = TAPS) -> Any:
    """Files through the stream."""
    return ingest_stream(platform, source, files, again, lambda *step: None)


def test_workers_with_disks_of_their_own_go_on_from_what_a_command_read(
    platform: Platform, tmp_path: Path
) -> None:
    """From an older snapshot a partition never goes on once the log has let go of its events."""
    stream = platform.settings.stream.model_copy(update={"checkpoint_dir": f"{tmp_path}/own"})
    platform = Platform(platform.settings.model_copy(update={"stream": stream}))
    ingest(platform, write(tmp_path / "a.csv", *taps(10)))
    log: Any = platform.event_log("taps", 2)
    with closing(log):
        ends = [log.end(partition) for partition in range(2)]
    assert min(ends) > 0
    assert [platform.snapshots("taps", partition).offset() for partition in range(2)] == ends


def test_rows_are_in_the_lake_when_the_command_returns(platform: Platform, tmp_path: Path) -> None:
    """In both partitions, each id once, with what could not enter told and kept."""
    path = write(tmp_path / "a.csv", *taps(10), "i3,c3,2026-01-01T00:00Z,", "x,c1,,",
                 "y,c1,2026-01-01T00:00Z,2999-01-01T00:00Z")  # fmt: skip
    done = ingest(platform, path)
    assert (done["rows"], done["malformed"], done["refused"]) == (10, 1, 1)
    assert (done["duplicates"], done["late"], done["nothingToDo"]) == (1, 0, False)
    assert done["snapshot"] == platform.lake().describe("lake.taps").snapshot
    assert set(platform.lake().scan("lake.taps").column("__partition").to_pylist()) == {0, 1}
    assert platform.lake().describe("lake.taps_dead_letters").rows == 2
    again = ingest(platform, path)
    assert (again["nothingToDo"], again["rows"], again["skipped"]) == (True, 0, [str(path)])
    forced = ingest(platform, path, again=True)
    assert (forced["nothingToDo"], forced["rows"], forced["duplicates"]) == (False, 0, 11)
    assert platform.lake().describe("lake.taps").rows == 10


def test_late_events_are_reported(platform: Platform, tmp_path: Path) -> None:
    """They happened longer before their append than the source allows."""
    late = Source("taps", table="lake.taps", stream="taps", event_time="at", available_at="known",
                  lateness=1_000_000, partitions=1, schema=dict(TAPS.columns))  # fmt: skip
    done = ingest(platform, write(tmp_path / "a.csv", *taps(3)), source=late)
    assert (done["rows"], done["late"], done["snapshot"]) == (0, 3, None)


def test_online_views_get_streamed_rows_immediately(platform: Platform, tmp_path: Path) -> None:
    """Applied views of the source are brought up to date on the way."""
    with platform.catalog_writer("a test") as catalog:
        catalog.write([Put(resource_from_definition(one), 0) for one in (CARD, TAPS, VIEW)])
    store = platform.online()
    version = Version(view_id(VIEW), 1, 0, 2, 0)
    store.write_tail(version, [])
    store.publish(version)
    ingest(platform, write(tmp_path / "a.csv", *taps(10)))
    keys = [(view_id(VIEW), key_bytes([f"c{i}"]) or b"") for i in range(4)]
    found = store.read(keys, platform.clock.now())
    assert all(any(cell is not None for cell in one.heads) for one in found)
    assert sum(position.offset for position in found[0].positions) == 10


def test_older_definitions_in_use_get_streamed_rows(platform: Platform, tmp_path: Path) -> None:
    """Events reach what a service pins; what nobody reads is left as it was."""
    before = [replace(VIEW, features={"n": count().over(days(d))}) for d in (1, 2)]
    pin = FeatureService("pinned", [f"tapping@{before[0].fingerprint}:n"])
    with platform.catalog_writer("a test") as catalog:
        catalog.write([Put(resource_from_definition(one), 0) for one in (CARD, TAPS, before[0])])
        for number, view in enumerate([before[1], VIEW], 1):
            catalog.write([Put(resource_from_definition(view), number)])
        catalog.write([Put(resource_from_definition(pin), 0)])
    store = platform.online()
    for view in before:
        version = Version(view_id(view), 1, 0, 2, 0)
        store.write_tail(version, [])
        store.publish(version)
    ingest(platform, write(tmp_path / "a.csv", *taps(10)))
    wanted = [(view_id(view), key_bytes(["c1"]) or b"") for view in before]
    found = store.read(wanted, platform.clock.now())
    assert [sum(position.offset for position in one.positions) for one in found] == [10, 0]


def test_a_source_without_a_stream_is_refused(platform: Platform, tmp_path: Path) -> None:
    """And so is a stream of nobody, or of two."""
    plain = Source("p", table="lake.p", event_time="at", schema={"at": "time"})
    with pytest.raises(BadInput, match="no stream"):
        ingest(platform, write(tmp_path / "a.csv"), source=plain)
    twin = Source("twin", table="lake.twin", stream="taps", event_time="at",
                  available_at="known", schema={"at": "time", "known": "time"})  # fmt: skip
    library = Library.from_definitions([TAPS, VIEW])
    assert source_for_stream(library, "taps") == TAPS
    assert ActiveDefinitions(library).views_for_source(TAPS) == [VIEW]
    with pytest.raises(NotFound, match="no source has the stream 'tap'"):
        source_for_stream(library, "tap")
    with pytest.raises(Conflict, match="taps, twin"):
        source_for_stream(Library.from_definitions([TAPS, twin]), "taps")


def test_the_command_line_streams_a_file(tondo: Callable[..., Any], tmp_path: Path) -> None:
    """It says what entered and what did not."""
    folder = tmp_path / "project"
    folder.mkdir()
    (folder / "definitions.py").write_text(DEFINITIONS)
    path = write(tmp_path / "a.csv", *taps(2), "x,c1,,", "y,c2,2020-01-01T00:00Z,")
    ran = tondo("features", "ingest", "taps", path, "--stream", "--project", folder)
    assert ran.code == 0, ran.err
    assert "3 too late" in ran.out
    assert "1 malformed" in ran.out


def test_changes_of_a_database_reach_the_online_store(platform: Platform, tmp_path: Path) -> None:
    """A row is in the version's tail; its before-image comes by the stream and takes it back."""
    schema = {"card": str, "x": float, "was": bool, "at": "time", "known": "time"}
    source = Source("bills", table="lake.bills", stream="bills", event_time="at", partitions=2,
                    available_at="known", before_image="was", schema=schema)  # fmt: skip
    features = {"n": count(), "x": total(col("x")).over(days(30_000))}
    view = FeatureView("billing", entity=CARD, source=source, features=features)
    with platform.catalog_writer("a test") as catalog:
        catalog.write([Put(resource_from_definition(one), 0) for one in (CARD, source, view)])
    header, at = "card,x,was,at,known\n", "2026-01-01T00:00Z,"
    bills, changes = tmp_path / "bills.csv", tmp_path / "changes.csv"
    bills.write_text(f"{header}a,0.1,false,{at}\na,0.2,false,{at}\nb,5.0,false,{at}\n")
    changes.write_text(f"{header}a,0.2,true,{at}\na,0.7,false,{at}\nb,5.0,true,{at}\n")
    ingest(platform, bills, source=source)
    now = platform.clock.now()
    materialize(view, platform.lake(), platform.online(), now, now=now)
    plan = resolve(platform.library(), "billing:*")
    before = [
        read_online_features(platform, plan, [{"card": c}], None, False)[0]["values"] for c in "ab"
    ]
    ingest(platform, changes, source=source)
    after = [read_online_features(platform, plan, [{"card": c}], None, False)[0] for c in "ab"]
    assert before == [
        {"billing__n": 2, "billing__x": 0.1 + 0.2},
        {"billing__n": 1, "billing__x": 5},
    ]
    assert after[0]["values"] == {"billing__n": 2, "billing__x": 0.1 + 0.7}
    assert after[1]["values"] == {"billing__n": 0, "billing__x": None}
    assert set(after[1]["states"].values()) == {"empty"}


@pytest.mark.sampled
@pytest.mark.parametrize("cut", [1, None])
def test_a_view_brought_online_later_has_what_was_streamed(
    platform: Platform, tmp_path: Path, cut: int | None
) -> None:
    """Without a cluster, too: available since the cut, or before it and not in the lake yet."""
    with platform.catalog_writer("a test") as catalog:
        catalog.write([Put(resource_from_definition(one), 0) for one in (CARD, TAPS, VIEW)])
    ingest(platform, write(tmp_path / "a.csv", *taps(8)))
    now = platform.clock.now()
    with closing(platform.event_log("taps", 2)) as log:  # as pushed a moment before the end
        for partition in range(2):
            log.append(partition, [{"id": f"p{partition}", "card": "c1", "at": now, "known": None}])
    bring_online(platform, VIEW, cut or platform.clock.now(), lambda *step: None)
    plan = resolve(platform.library(), "tapping:n")
    found = read_online_features(platform, plan, [{"card": "c1"}], None, False)[0]
    assert found["values"] == {"tapping__n": 4}
