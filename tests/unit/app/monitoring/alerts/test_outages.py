"""Each part of the platform that stops raises its own alert, and no other."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any, get_args

import pytest

from tests.support.loopback import answering
from tests.support.ports import free_port
from tondo.app.catalog.changes import Put
from tondo.app.catalog.resources import resource_from_definition
from tondo.app.check_failures import Unknown
from tondo.app.installation.compose import Platform
from tondo.app.installation.home import MIN_FREE_BYTES
from tondo.app.installation.pending_erasures import check_not_paused
from tondo.app.installation.settings import load_settings
from tondo.app.monitoring.alerts.policy.findings import NO_RESULT_YET, Alert, OutageKind
from tondo.app.monitoring.alerts.policy.outages import (
    ComponentProblems,
    component_findings,
    stream_findings,
    streaming_sources,
)
from tondo.app.monitoring.alerts.service import outages as module
from tondo.app.monitoring.alerts.service.alert_store import AlertStore
from tondo.app.monitoring.alerts.service.outages import OutageDetector
from tondo.features import Source
from tondo.features.durations import MINUTE, SECOND
from tondo.features.errors import StreamPaused
from tondo.features.testing import ManualClock

SOURCE = Source(
    "flights_landed", table="lake.landed", stream="landings", event_time="at", available_at="known",
    schema={"k": str, "at": "time", "known": "time"},
)  # fmt: skip
SOURCES = streaming_sources([resource_from_definition(SOURCE)])
STREAM = {"landings": "tondo:stream:landings:0: is not responding"}


def outage_alerts(stopped: ComponentProblems, sources: Any) -> list[Alert]:
    """The alerts on all parts."""
    parts = [each for findings in component_findings(stopped).values() for each in findings]
    return [
        each for each in (*parts, *stream_findings(stopped, sources)) if isinstance(each, Alert)
    ]


@pytest.mark.parametrize(
    ("stopped", "found"),
    [
        (ComponentProblems(), []),
        (ComponentProblems(predictors="tondo: a replica died"), ["Platform/predictors"]),
        (ComponentProblems(store="Redis does not answer"), ["Platform/online-store"]),
        (ComponentProblems(streams=STREAM), ["Source/flights_landed"]),
        (
            ComponentProblems(store="Redis does not answer", streams=STREAM),
            ["Platform/online-store"],
        ),
        (ComponentProblems(catalog="it does not answer"), ["Platform/catalog"]),
        (ComponentProblems(door="it does not answer"), ["Platform/front-door"]),
        (ComponentProblems(disk="less than 2 GiB are free"), ["Platform/disk"]),
        (ComponentProblems(streams={"removed": "does not answer"}), []),
    ],
)
def test_each_outage_has_its_alert(stopped: ComponentProblems, found: list[str]) -> None:
    """Streams that wait for the store are no outage of their own, nor is a removed one."""
    assert [alert.resource for alert in outage_alerts(stopped, SOURCES)] == found


def test_a_part_of_the_platform_can_be_silenced(tondo: Any) -> None:
    """As its alert calls it, although it is no resource."""
    said = tondo("alerts", "silence", "Platform/online-store", "--for", "1h", "--reason", "moving")
    assert (said.code, "Platform/online-store is silenced until" in said.out) == (0, True), said.err
    (change,) = tondo("audit", "-o", "json").data
    assert (change["subject"], change["reason"]) == ("Platform/online-store", "moving")
    assert tondo("alerts", "silence", "Platform/other", "--for", "1h").code != 0


def test_looking_for_outages_ends_no_other_alert(tmp_path: Path) -> None:
    """They are looked for more often than the rest, and each look knows only its own kinds."""
    book = AlertStore(tmp_path / "alerts.db")
    drift = Alert("Monitor/watch", "drift", "3 of 8 columns drifted")
    book.note([drift], 0, deliver=False)
    (outage,) = outage_alerts(ComponentProblems(store="away"), SOURCES)
    book.note([outage], 1, deliver=False, kinds=get_args(OutageKind))
    book.note([drift], 2, deliver=False)
    assert {alert.kind: alert.ended for alert in book.read(3)[0]} == {"drift": None, "store": None}
    book.note([], 4, deliver=False, kinds=get_args(OutageKind))
    assert {alert.kind: alert.ended for alert in book.read(5)[0]} == {"drift": None, "store": 4}
    book.note([outage], MINUTE, deliver=False, kinds=get_args(OutageKind))
    assert len(book.read(MINUTE)[0]) == 2, "it flickers"


def test_a_disk_that_is_nearly_full_is_told(tmp_path: Path, monkeypatch: Any) -> None:
    """While there is still room to mend it."""
    outages = OutageDetector(
        SimpleNamespace(home=SimpleNamespace(root=tmp_path), clock=ManualClock(0)), None
    )
    for free, found in ((MIN_FREE_BYTES, ""), (MIN_FREE_BYTES - 1, "less than 2 GiB are free in ")):
        room = SimpleNamespace(free=free)
        monkeypatch.setattr("shutil.disk_usage", {tmp_path: room}.__getitem__)
        assert outages._check_disk() == found + (str(tmp_path) if found else "")


def test_a_front_door_that_has_closed_is_an_outage() -> None:
    """One that has not opened yet is unknown while the platform may still be starting."""
    place = SimpleNamespace(http=f"http://127.0.0.1:{free_port()}", started_at=1.0)
    platform = SimpleNamespace(cluster=lambda: place, clock=ManualClock(2 * SECOND))
    outages = OutageDetector(platform, None)
    assert outages._check_proxy() == Unknown(why=NO_RESULT_YET)
    with answering(lambda *about: (200, b"ok")) as url:
        place.http = url
        assert outages._check_proxy() == ""
    assert outages._check_proxy().startswith(f"{url} is not responding: ")
    platform.clock.advance(5 * MINUTE)
    assert "is not responding" in OutageDetector(platform, None)._check_proxy(), "after a restart"
    place.http = ""
    assert outages._check_proxy() == ""


def test_a_stream_works_only_once_its_worker_has_answered(tmp_path: Path, monkeypatch: Any) -> None:
    """A silent or missing worker is unknown at first, and a failing check stops no other."""
    clock, worker = ManualClock(0), "tondo:stream:landings:0"
    platform = Platform(load_settings(environ={"TONDO_HOME": str(tmp_path)}), clock)
    with platform.catalog_writer("test") as catalog:
        catalog.write([Put(resource_from_definition(replace(SOURCE, partitions=1)), 0)])
    running, health = [worker], {}
    monkeypatch.setattr(module, "running_workers", lambda: running)
    monkeypatch.setattr(module, "worker_health", lambda names: health)
    monkeypatch.setattr(module, "describe_unhealthy_apps", lambda: 1 / 0)
    outages, unknown = OutageDetector(platform, None), {"landings": Unknown(why=NO_RESULT_YET)}

    def after(seconds: int) -> Any:
        clock.advance(seconds * SECOND)
        return outages._check_streams()

    assert (after(0), after(59), after(2)) == (unknown, unknown, STREAM)
    health[worker] = {"failing": ""}
    assert after(3) == {}
    with pytest.raises(StreamPaused) as pause:
        check_not_paused("landings", ["landings"])
    health[worker] = {"failing": pause.value.what, "is_paused": True, "behind_seconds": 600}
    assert after(600) == {"landings": Unknown()}, "an erasure's pause is planned"
    health[worker]["behind_seconds"] += 1
    assert after(1) == {"landings": f"{worker}: {pause.value.what}"}
    health.clear()
    assert (after(120), after(6)) == (unknown, STREAM), "one missed answer is no outage"
    running.clear()
    assert after(60) == {"landings": f"{worker}: is not running"}
    stopped = outages()
    assert stopped.predictors == Unknown(why="ZeroDivisionError: division by zero")
    assert stopped.store == ""
