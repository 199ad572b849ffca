"""A tier 1 deployment under faults: ``tondo slo`` agrees with the client, and alerts come once.

``DRILL_MINUTES=30 pytest -s`` spreads the faults over that time, and prints the figures for
docs/reference/benchmarks.md. By default each fault follows as soon as the platform has recovered.
"""

from __future__ import annotations

import os
import shutil
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, NamedTuple

import httpx
import psutil
import pytest

from tests.scenarios.support import (
    CONTROL,
    both_replicas_are_up,
    change_deployment,
    comes_back,
    kill,
    serving,
)
from tests.support.app.alert_inboxes import Inboxes, Notification, alert_inboxes
from tests.support.app.installation import (
    REPLICA,
    Installation,
    assert_eventually,
    installed,
    wait_until,
)
from tests.support.app.shop import DEPLOYMENT, FAMILY, PROJECT, Body, prepare_home, replace_in
from tests.support.app.steady_client import RATE, Outcome, SteadyClient
from tondo.app.catalog.platform_parts import FRONT_DOOR, PREDICTORS
from tondo.app.errors import Unavailable
from tondo.app.monitoring.alerts.policy.findings import REOPEN_WINDOWS
from tondo.features.durations import SECOND

LENGTH_S = 60 * float(os.environ.get("DRILL_MINUTES", "0"))
PATIENCE_S = 300
FLAPPING_S = REOPEN_WINDOWS["replicas"] / SECOND
"""If an alert returns within this time, its next resolution is held back for as long."""

pytestmark = [
    pytest.mark.thorough,
    pytest.mark.release,
    pytest.mark.timeout(LENGTH_S + FLAPPING_S + 1_200),
]


@dataclass
class Drill:
    platform: Installation
    inboxes: Inboxes
    client: SteadyClient
    figures: list[str] = field(default_factory=list)
    held_back: Counter[str] = field(default_factory=Counter)

    def slo(self) -> dict[str, Any]:
        return self.platform.data("slo")[0]["month"]

    def counted(self, since: float) -> dict[str, Any]:
        """What ``tondo slo`` shows once it has read the counts up to ``since``."""
        pause(since + 5 - time.monotonic())
        return self.slo()

    def trouble(self) -> str:
        """What is still wrong; alerts on the error budget last longer than the drill."""
        if not self.client.is_served():
            return f"requests fail: {Counter(each.result for each in self.client.outcomes[-200:])}"
        try:
            if not both_replicas_are_up(self.platform):
                return "HAProxy does not have two replicas"
            alerts = self.platform.api._transport.connection.ask("GET", "/alerts")
        except (httpx.HTTPError, Unavailable) as error:
            return repr(error)
        on_parts = [each for each in alerts if each["resource"] != DEPLOYMENT]
        return "; ".join(each["text"] for each in on_parts if each["ended"] is None)

    def recover(self) -> None:
        deadline = time.monotonic() + PATIENCE_S
        while trouble := self.trouble():
            assert time.monotonic() < deadline, trouble
            pause(2)


def pause(seconds: float) -> None:
    threading.Event().wait(seconds)


def roll_out(drill: Drill) -> None:
    # The versions differ on purpose, and the machine may be busy.
    limits = {"scores": 100, "late": 1}
    stages = {"shadow": "5s", "steps": [50], "every": "5s", "min_requests": 20, "abort_if": limits}
    change_deployment(drill.platform, rollout=stages)
    drill.platform.api.promote(f"{FAMILY}:2")
    wait_until(lambda: serving(drill.platform) == 2, PATIENCE_S, "the rollout is complete")


def kill_all_replicas(drill: Drill) -> None:
    """Also kills their replacements, until requests fail and the alert has arrived."""
    failed, told = failures(drill.client.outcomes), len(drill.inboxes.webhook)

    def is_noticed() -> bool:
        for process in drill.platform.processes():
            with suppress(psutil.NoSuchProcess):
                if REPLICA in " ".join(process.cmdline()):
                    process.kill()
        alerted = {alert["resource"] for alert in drill.inboxes.webhook[told:]}
        return PREDICTORS in alerted and failures(drill.client.outcomes) > failed + RATE

    wait_until(is_noticed, PATIENCE_S, "the outage is noticed", max_pause_s=0.3)


def restart(drill: Drill) -> None:
    drill.platform.tondo("restart")


def kill_control_actor(drill: Drill) -> None:
    kill(dead := drill.platform.pid(CONTROL))
    comes_back(drill.platform, CONTROL, dead)


def kill_one_replica(drill: Drill) -> None:
    kill(dead := min(drill.platform.pids(REPLICA)))
    wait_until(lambda: len(drill.platform.pids(REPLICA) - {dead}) == 2, PATIENCE_S, "a new replica")


def kill_manager(drill: Drill) -> None:
    """HAProxy keeps serving, and the next manager adopts it."""
    kill(dead := drill.platform.pid("HAProxyManager"))
    wait_until(lambda: drill.platform.pids("HAProxyManager") - {dead}, PATIENCE_S, "a new manager")


def kill_haproxy(drill: Drill) -> None:
    for process in drill.platform.processes():
        with suppress(psutil.NoSuchProcess):
            if process.name() == "haproxy":
                process.kill()


class Fault(NamedTuple):
    """``alert`` is the part that it affects. A brief fault may be over before the next check."""

    name: str
    cause: Callable[[Drill], None]
    alert: str = ""
    is_brief: bool = False


BEHIND_THE_DOOR = (
    Fault("rollout", roll_out),
    Fault("all replicas killed", kill_all_replicas, PREDICTORS),
    Fault("tondo restart", restart),
    Fault("control actor killed", kill_control_actor),
    Fault("one replica killed", kill_one_replica, PREDICTORS, is_brief=True),
)
AT_THE_DOOR = (
    Fault("HAProxy's manager killed", kill_manager, FRONT_DOOR, is_brief=True),
    Fault("HAProxy killed", kill_haproxy, FRONT_DOOR, is_brief=True),
)
SLOT_S = LENGTH_S / (len(BEHIND_THE_DOOR) + len(AT_THE_DOOR))


@pytest.fixture
def drill(tmp_path: Path, shop_project: Path, bodies: Sequence[Body]) -> Iterator[Drill]:
    folder = shutil.copytree(shop_project, tmp_path / PROJECT)
    replace_in(
        folder / "project.yaml", "{tier: 2}", "{tier: 1, slo: {p99_ms: 2000, freshness: 7d}}"
    )
    receivers = tmp_path / "receivers"
    settings = {"TONDO_HTTP_API": "on", "TONDO_ALERTS_RECEIVERS_FILE": str(receivers)}
    with alert_inboxes(receivers) as inboxes, installed(tmp_path, **settings) as empty:
        platform = replace(empty, folder=folder)
        prepare_home(platform)
        platform.tondo("up")
        platform.tondo("wait", DEPLOYMENT, "--for", "Steady", "--timeout", str(PATIENCE_S))
        yield Drill(platform, inboxes, SteadyClient(platform, bodies))


def failures(outcomes: Sequence[Outcome]) -> int:
    return sum(each.result != 200 for each in outcomes)


def close_calls(outcomes: Sequence[Outcome]) -> int:
    """Timeouts while answers were arriving: their own may have been sent, but not received."""
    answers = [each.at for each in outcomes if each.result == 200]
    timeouts = [each.at for each in outcomes if each.result == "TimeoutError"]
    return sum(any(abs(at - timeout) < 0.25 for at in answers) for timeout in timeouts)


def tolerance(failed: int) -> float:
    """How far an estimate may be off: a fifth, plus one second of traffic."""
    return failed / 5 + RATE


def run(drill: Drill, fault: Fault) -> None:
    """Causes a fault, waits for the recovery, and checks failures and alerts."""
    started, before = time.monotonic(), drill.slo()
    first, told = len(drill.client.outcomes), len(drill.inboxes.webhook)
    fault.cause(drill)
    pause(5)  # for the fault to show
    drill.recover()
    pause(started + SLOT_S - time.monotonic())
    after, outcomes = drill.counted(time.monotonic()), drill.client.outcomes[first:]
    change = {key: after[key] - before[key] for key in ("failed", "estimated", "downSeconds")}
    failed = failures(outcomes)
    drill.figures.append(row(fault.name, outcomes, change))
    results = Counter(each.result for each in outcomes)
    if fault.cause is kill_manager:
        assert (failed, change["failed"], change["downSeconds"]) == (0, 0, 0), results
    elif fault.alert == FRONT_DOOR:
        assert change["downSeconds"] > 0 or not failed
        assert abs(change["failed"] - failed) <= tolerance(failed), (change, results)
    else:
        assert change["estimated"] == change["downSeconds"] == 0
        assert 0 <= failed - change["failed"] <= close_calls(outcomes), (change, results)
    check_alerts(drill, fault, told)


def check_alerts(drill: Drill, fault: Fault, told: int) -> None:
    """The fault's alert has opened and resolved once, and no other part has had one."""
    earlier = [each for each in drill.inboxes.webhook[:told] if each["resource"] == fault.alert]

    def messages() -> list[dict[str, Any]]:
        return [each for each in drill.inboxes.webhook[told:] if each["resource"] != DEPLOYMENT]

    if not fault.alert or (fault.is_brief and not messages()):
        assert messages() == []
        return
    expected = [Notification(fault.alert, False), Notification(fault.alert, True)]
    assert_eventually(messages, 60, f"an alert for: {fault.name}")
    if earlier and earlier[-1]["id"] == messages()[0]["id"]:
        drill.held_back[fault.alert] += 1
        expected.pop()
    assert_eventually(lambda: len(messages()) >= len(expected), 60, "the alert is resolved")
    assert [Notification(a["resource"], "ended" in a) for a in messages()] == expected, messages()


def row(name: str, outcomes: Sequence[Outcome], slo: dict[str, Any]) -> str:
    requests, failed = len(outcomes), failures(outcomes)
    client = f"{requests:,} | {failed:,} | {1 - failed / requests:.3%}"
    reported = f"{slo['failed']:,} | {slo['estimated']:,} | {slo['downSeconds']:.2f}"
    return f"| {name} | {client} | {reported} |"


def test_slo_and_alerts_agree_with_the_client(drill: Drill) -> None:
    """Exactly where requests reach the front door, and within ``tolerance`` while it is down."""
    client, started = drill.client, time.monotonic()
    try:
        with client.sending():
            drill.recover()
            for fault in BEHIND_THE_DOOR:
                run(drill, fault)
        # The only break in the traffic: requests in flight would blur an exact comparison.
        assert drill.counted(time.monotonic())["requests"] == len(client.outcomes)
        with client.sending():
            pause(60)  # estimates use the rate of the last minute
            for fault in AT_THE_DOOR:
                run(drill, fault)
        total = drill.counted(time.monotonic())
        drill.figures.append(row("all", client.outcomes, total))
    finally:
        print(f"\n{(time.monotonic() - started) / 60:.1f} minutes at {RATE} requests per second")
        print("| fault | requests | failed | availability | slo: failed | estimated | down (s) |")
        print("\n".join(["| --- " * 7 + "|", *drill.figures]))
    print(f"tondo slo: {total['availability']:.3%} of {total['requests']:,} requests")
    assert abs(total["requests"] - len(client.outcomes)) <= tolerance(total["estimated"])
    assert drill.platform.data("slo")[0]["promised"]["availability"] == 0.9999
    check_all_receivers(drill)


def check_all_receivers(drill: Drill) -> None:
    """Every receiver has been told the same as the webhook, whose messages were checked."""
    inboxes = drill.inboxes

    def unresolved() -> Counter[str]:
        told = Counter(inboxes.notifications()["webhook"])
        parts = (PREDICTORS, FRONT_DOOR)
        return Counter({part: told[part, False] - told[part, True] for part in parts})

    if LENGTH_S >= FLAPPING_S:
        assert_eventually(lambda: not unresolved().total(), FLAPPING_S + 60, "all is resolved")
    assert unresolved() <= drill.held_back
    # The error budget stays spent for longer than any drill, so these alerts only open.
    on_budget = [alert for alert in inboxes.webhook if alert["kind"] in ("budget", "spent")]
    opened = Counter(alert["kind"] for alert in on_budget if "ended" not in alert)
    assert opened == {"budget": 1, "spent": 1}, on_budget

    def differing() -> dict[str, Any]:
        told = {name: Counter(each) for name, each in inboxes.notifications().items()}
        return {name: each for name, each in told.items() if each != told["webhook"]}

    with suppress(AssertionError):
        assert_eventually(lambda: not differing(), 60, "all receivers have been told")
    assert differing() == {}, inboxes.webhook


def test_the_time_between_down_and_up_is_downtime(drill: Drill) -> None:
    """It shows while the platform is down, and the estimate is close to the client's count."""
    client, platform = drill.client, drill.platform
    with client.sending():
        pause(70)  # estimates use the rate of the last minute
        platform.tondo("down")
        (during,) = platform.data("slo")
        platform.tondo("up")
        drill.recover()
    assert (during["state"], during["hour"]["estimated"] > 0) == ("down", True)
    total, failed = drill.counted(time.monotonic()), failures(client.outcomes)
    print(row("tondo down and up", client.outcomes, total))
    assert abs(total["failed"] - failed) <= tolerance(failed)
    assert abs(total["requests"] - len(client.outcomes)) <= tolerance(failed)
