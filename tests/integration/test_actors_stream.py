"""The worker of a log partition on Ray: it carries on whatever kills it."""

from __future__ import annotations

import asyncio
import json
import os
import signal
from collections.abc import Iterator
from contextlib import closing, suppress
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import ray

from tests.support.app.installation import wait_until
from tests.support.features.pings import heads, ping, ping_view, published, undisturbed
from tondo.actors.online.event_writer import retire_event_writer, start_event_writer
from tondo.app.catalog.changes import Put
from tondo.app.catalog.resources import resource_from_definition
from tondo.app.data.features.service.online import land_stream, materialize, read_online_features
from tondo.app.data.features.service.stream_ingest import ingest_stream
from tondo.app.data.streams.service.event_intake import EventWriter
from tondo.app.data.streams.service.event_sources import ValidatingEventSink
from tondo.app.data.streams.service.processors import current_node_id, start_worker
from tondo.app.data.streams.service.workers import StreamWorkers
from tondo.app.errors import Unavailable
from tondo.app.installation import actor_calls
from tondo.app.installation.actor_names import EVENT_WRITER_NAME, stream_actor_name
from tondo.app.installation.cluster import Cluster, actor_names, write_cluster
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.features import FeatureView, col, count
from tondo.features.definitions.library import resolve
from tondo.features.durations import HOUR
from tondo.features.offline.lake import OFFSET_COLUMN
from tondo.features.online.provenance import Version
from tondo.features.online.view_ids import view_id
from tondo.features.stream import intake
from tondo.features.testing import ManualClock
from tondo.features.values.keys import key_bytes
from tondo.serving.on_ray import RayEventSink

pytestmark = pytest.mark.usefixtures("ray_session")

VIEW = ping_view(1)
LATER = FeatureView("w", entity=VIEW.entity, source=VIEW.source, features={"n": count(col("x"))})
WORKER = stream_actor_name("pings", 0)
VERSION = Version(view_id(VIEW), 1, 0, 1, 0)


def apply(platform: Platform, *definitions: Any) -> None:
    """Writes definitions into the catalog."""
    with platform.catalog_writer("a test") as catalog:
        catalog.write([Put(resource_from_definition(one), 0) for one in definitions])


@pytest.fixture
def platform(tmp_path: Path) -> Platform:
    """An installation with a stream, whose workers flush and land all the time."""
    settings = load_settings()
    stream = settings.stream.model_copy(update={"flush_s": 0.05, "land_s": 0.1})
    found = Platform(settings.model_copy(update={"home": tmp_path / "h", "stream": stream}))
    apply(found, VIEW.entity, VIEW.source, VIEW)
    return found


@pytest.fixture
def worker(platform: Platform) -> Iterator[Any]:
    """Its worker; gone afterwards."""
    actor = start_worker(platform, "pings", 0, node=current_node_id())
    yield actor
    ray.kill(actor, no_restart=True)


def rows(start: int, count: int) -> list[dict[str, Any]]:
    """Events in their order."""
    return [ping(0, number) for number in range(start, start + count)]


def answered(call: Any) -> Any:
    """What an actor says, in a minute."""
    return ray.get(call, timeout=60)


@pytest.mark.thorough
@pytest.mark.parametrize("kills", [2, pytest.param(20, marks=pytest.mark.release)])
def test_a_killed_worker_comes_back_and_loses_nothing(
    platform: Platform, worker: Any, tmp_path: Path, kills: int
) -> None:
    """Kill -9 while events come in: it ends as if it had never died, each event landed once."""
    published(platform.online(), VERSION)
    log = platform.event_log("pings", 1)
    events, pids = kills * 300, set()
    for turn in range(kills):
        pid = answered(worker.stats.remote())["pid"]
        pids.add(pid)
        asked = []
        for part in range(6):
            end = log.append(0, rows((turn * 6 + part) * 50, 50))
            asked.append(worker.catch_up.remote(end, 0))
        os.kill(pid, signal.SIGKILL)
        assert [answered(call)["offset"] >= 50 for call in asked] == [True] * 6
    assert len(pids) == kills
    assert answered(worker.catch_up.remote(log.end(0), 7))["offset"] == events
    answered(worker.land.remote())
    stats = answered(worker.stats.remote())
    expected, (told,) = undisturbed(log, VIEW, VERSION, tmp_path / "alone")
    accepted = told["accepted"]
    assert heads(platform.online(), VERSION) == expected
    assert (stats["read"], stats["accepted"], stats["landed"]) == (events, accepted, events)
    assert stats["read"] == accepted + stats["malformed"] + stats["duplicates"]
    landed = platform.lake().scan("lake.pings").column(OFFSET_COLUMN).to_pylist()
    letters = platform.lake().scan("lake.pings_dead_letters").column(OFFSET_COLUMN).to_pylist()
    assert len(landed) == len(set(landed)) == accepted
    assert len(letters) == len(set(letters)) == stats["malformed"] + stats["duplicates"] > 0
    assert answered(worker.land.remote()) == {"rows": 0}


@pytest.mark.thorough
def test_a_frozen_worker_goes_on_as_if_nothing_was(
    platform: Platform, worker: Any, tmp_path: Path
) -> None:
    """Stopped while events come, and let go: nothing is lost, and its state is in a snapshot."""
    published(platform.online(), VERSION)
    log = platform.event_log("pings", 1)
    answered(worker.catch_up.remote(log.append(0, rows(0, 50)), 0))
    pid = answered(worker.stats.remote())["pid"]
    os.kill(pid, signal.SIGSTOP)
    try:
        for part in range(1, 5):
            end = log.append(0, rows(part * 50, 50))
        asked = worker.catch_up.remote(end, 0)
    finally:
        os.kill(pid, signal.SIGCONT)
    assert answered(asked)["offset"] == end
    expected, _ = undisturbed(log, VIEW, VERSION, tmp_path / "alone")
    assert heads(platform.online(), VERSION) == expected
    with pytest.raises(ray.exceptions.RayActorError):
        answered(worker.stop.options(max_task_retries=0).remote())
    assert platform.snapshots("pings", 0).offset() == end


@pytest.mark.thorough
def test_a_view_that_was_applied_later_gets_its_head(platform: Platform, worker: Any) -> None:
    """The worker looks it up when its head is asked for, and has all events since the cut."""
    log = platform.event_log("pings", 1)
    end = log.append(0, rows(0, 30))
    answered(worker.catch_up.remote(end, 0))
    apply(platform, LATER)
    version = Version(view_id(LATER), 1, 0, 1, 0)
    platform.online().write_tail(version, [])
    told = answered(worker.start_head.remote(asdict(version)))
    platform.online().publish(version)
    assert [g["version"]["view"] for g in told["generations"]] == [view_id(LATER)]
    (found,) = platform.online().read([(view_id(LATER), key_bytes(["k0.0"]) or b"")], 1 << 60)
    assert found.positions[0].offset == 30
    assert found.heads[0] is not None


@pytest.mark.thorough
def test_a_worker_waits_for_what_it_needs(tmp_path: Path) -> None:
    """Without its source it says why, does not die, and begins once the source is applied."""
    settings = load_settings()
    stream = settings.stream.model_copy(update={"flush_s": 0.05})
    platform = Platform(settings.model_copy(update={"home": tmp_path / "h", "stream": stream}))
    apply(platform, VIEW.entity)
    actor = start_worker(platform, "pings", 0, node=current_node_id())
    try:
        with pytest.raises(ray.exceptions.RayTaskError, match="no source has the stream"):
            answered(actor.catch_up.remote(0, 0))
        told = answered(actor.stats.remote())
        assert told["stepping"]
        apply(platform, VIEW.source)
        assert answered(actor.catch_up.remote(0, 0))["offset"] == 0
        assert answered(actor.stats.remote())["pid"] == told["pid"]
        same = ray.get_actor(stream_actor_name("pings", 0), namespace="tondo")
        assert answered(same.stats.remote())["pid"] == told["pid"]
    finally:
        ray.kill(actor, no_restart=True)


@pytest.mark.thorough
def test_a_cut_by_a_clock_that_is_ahead_misses_nothing(platform: Platform, worker: Any) -> None:
    """Events from after the cut count, though the clock of the command was past them already."""
    address = ray.get_runtime_context().gcs_address
    home, told = str(platform.home.root), platform.settings.model_dump(mode="json")
    platform.home.run.mkdir(parents=True)
    write_cluster(platform.home.cluster, Cluster("clocks", address, "", home, told))
    ahead = Platform(platform.settings, ManualClock(platform.clock.now() + HOUR))
    writer = start_event_writer(EventWriter, home)
    try:
        for start in (0, 2, 4):
            some = [{"id": f"i{i}", "k": "k0", "x": 1.0, "at": i} for i in (start, start + 1)]
            end = answered(writer.append.remote("pings", 0, some))
            if start < 4:
                materialize(ahead, VIEW, ahead.clock.now(), lambda *_: None)
        answered(worker.catch_up.remote(end, 0))
        told = read_online_features(
            ahead, resolve(platform.library(), "v:n"), [{"k": "k0"}], None, False
        )[0]
        assert told["values"] == {"v__n": 6}
    finally:
        ray.kill(writer, no_restart=True)


@pytest.fixture
def workers(platform):
    """The worker and the event writer of a platform that commands find running."""
    home, settings = str(platform.home.root), platform.settings.model_dump(mode="json")
    address = ray.get_runtime_context().gcs_address
    platform.home.run.mkdir(parents=True)
    write_cluster(platform.home.cluster, Cluster("moves", address, "", home, settings))
    workers = StreamWorkers(platform)
    answered(workers.start(WORKER).node.remote())
    answered(start_event_writer(EventWriter, home).node.remote())
    yield workers
    workers.stop(WORKER)
    ray.kill(ray.get_actor(EVENT_WRITER_NAME, namespace="tondo"), no_restart=True)
    wait_until(lambda: not {WORKER, EVENT_WRITER_NAME} & set(actor_names(ray)), 60, "both stop")


def move_during_lookup(monkeypatch, name, nth, interrupt, start):
    """Interrupts an actor once its nth lookup has found it, and replaces it two lookups later.

    Returns the list that will hold the successor.
    """
    get_actor, lookups, successors = ray.get_actor, [], []

    def lookup(wanted, **options):
        if wanted != name or successors:
            return get_actor(wanted, **options)
        lookups.append(wanted)
        if len(lookups) == nth + 2:
            successors.append(start())
        elif len(lookups) == nth + 1:
            with suppress(ValueError):
                ray.kill(get_actor(name, **options), no_restart=True)
            wait_until(lambda: name not in actor_names(ray), 60, "the actor has stopped")
        actor = get_actor(name, **options)
        if len(lookups) == nth:
            interrupt(actor)
        return actor

    monkeypatch.setattr(ray, "get_actor", lookup)
    return successors


def close(worker):
    answered(worker.close.remote())


def kill(actor):
    ray.kill(actor, no_restart=True)
    wait_until(lambda: is_dead(actor), 60, "the actor is dead")


def is_dead(actor):
    try:
        answered(actor.node.remote())
    except ray.exceptions.RayActorError:
        return True
    return False


@pytest.mark.thorough
@pytest.mark.parametrize("interrupt", [close, kill])
def test_a_command_follows_a_worker_that_moves(platform, workers, monkeypatch, interrupt):
    """The control loop stops a worker in one round, and starts it again in the next."""

    def append_after(worker):
        interrupt(worker)
        with closing(platform.event_log("pings", 1)) as log:
            log.append(0, [{"id": "a", "k": "k0", "x": 1.0, "at": 1}])

    start = partial(workers.start, WORKER)
    successors = move_during_lookup(monkeypatch, WORKER, 1, append_after, start)
    land_stream(platform, VIEW.source)
    assert len(successors) == 1
    assert platform.lake().scan("lake.pings").column("id").to_pylist() == ["a"]


@pytest.mark.thorough
def test_a_command_follows_an_event_writer_that_moves(platform, workers, monkeypatch, tmp_path):
    """The third append, of the second batch, reaches a writer that has stopped."""
    path, ids = tmp_path / "pings.csv", [f"i{number}" for number in range(30)]
    lines = [f"{id},k0,1,2024-01-01T00:00:00Z," for id in ids]
    path.write_text("\n".join(["id,k,x,at,known", *lines]))
    monkeypatch.setattr(intake, "_ROWS", 10)
    start = partial(start_event_writer, EventWriter, str(platform.home.root))
    successors = move_during_lookup(monkeypatch, EVENT_WRITER_NAME, 3, kill, start)
    result = ingest_stream(platform, VIEW.source, [path], False, lambda *_: None)
    assert len(successors) == 1
    assert (result["rows"], result["duplicates"]) == (30, 0)
    assert sorted(platform.lake().scan("lake.pings").column("id").to_pylist()) == sorted(ids)


@pytest.mark.thorough
def test_events_over_http_wait_for_a_writer_that_moves(platform, workers):
    sink = ValidatingEventSink(platform, RayEventSink(EVENT_WRITER_NAME, "tondo"), patience_s=120)

    def move():
        retire_event_writer(old := ray.get_actor(EVENT_WRITER_NAME, namespace="tondo"))
        ray.kill(old, no_restart=True)
        wait_until(lambda: EVENT_WRITER_NAME not in actor_names(ray), 60, "it has stopped")
        answered(start_event_writer(EventWriter, str(platform.home.root)).node.remote())

    async def push_during_move():
        moving, results = None, []
        while not (moving and moving.done()):
            event = {"id": f"i{len(results)}", "k": "k0", "x": 1.0, "at": "2024-01-01T00:00:00Z"}
            results.append(await sink.push("pings", json.dumps(event).encode(), False))
            moving = moving or asyncio.create_task(asyncio.to_thread(move))
        await moving
        return results

    results = asyncio.run(push_during_move())
    assert len(results) > 1
    assert [each["events"] for each in results] == [1] * len(results), results


@pytest.mark.thorough
def test_a_command_gives_up_on_a_worker_that_never_starts(platform, workers, monkeypatch):
    monkeypatch.setattr(actor_calls, "_MOVE_TIMEOUT_S", 0.0)
    workers.stop(WORKER)
    with pytest.raises(Unavailable, match="tondo:stream:pings:0 is not running"):
        land_stream(platform, VIEW.source)
