"""Before the platform stops, every running front door has reported its last requests."""

from __future__ import annotations

from tondo.features.durations import HOUR
from tondo.serving.front_door.last_reports import await_new_reports
from tondo.serving.front_door.report import Report


def readings(**times):
    """A function that returns the next report of each front door, and then repeats the last."""
    remaining = {door: list(each) for door, each in times.items()}

    def read():
        return [
            Report(door, each.pop(0) if len(each) > 1 else each[0], [], {})
            for door, each in remaining.items()
        ]

    return read


def test_the_slowest_front_door_is_awaited():
    """The wait ends with its second new report, however far the others are."""
    read = readings(fast=range(100), slow=[0, 0, 0, 1, 1, 2, 3])
    assert await_new_reports(read, timeout_s=60)
    assert [report.at for report in read()] == [6, 3]


def test_one_new_report_is_not_enough():
    """It may have been put together before the last request ended."""
    assert not await_new_reports(readings(fast=range(100), stuck=[0, 1]), timeout_s=0.3)


def test_a_front_door_that_has_ended_is_not_awaited():
    """Its last report stays for a while, and never changes."""
    assert await_new_reports(readings(ended=[0], running=range(HOUR, HOUR + 3)), timeout_s=60)


def test_there_is_no_wait_without_front_doors():
    """Without HAProxy, only the replicas count."""
    assert await_new_reports(readings(), timeout_s=0)
