"""Both sides of a takeover on a real PostgreSQL, with a fault at each step."""

from __future__ import annotations

import secrets
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress

import pytest

from tests.support.app.installation import wait_until
from tondo.app.catalog.store import Catalog
from tondo.app.cluster.lifecycle.service.takeover.protocol import Successor, hand_over
from tondo.app.errors import Conflict, Unavailable
from tondo.app.installation.postgres import PostgresSchema
from tondo.app.installation.settings import StateSettings
from tondo.app.installation.takeover_record import Participant, TakeoverRecord
from tondo.features.system.clock import SystemClock

pytestmark = pytest.mark.thorough


class Killed(BaseException):
    pass


def sleep(seconds):
    threading.Event().wait(seconds / 100)


class Clusters:
    """An old and a new cluster, whose control planes hold the catalog's real lock."""

    def __init__(self, url):
        self.settings = StateSettings(url=url, password_file="")
        self.faults, self.planes, self.healthy, self.last_notes = {}, {}, {"old"}, "none yet"
        self.start_plane("old")

    def start_plane(self, name):
        if name not in self.planes:
            schema = PostgresSchema(self.settings.url, "tondo_catalog", takeover_s=2)
            self.planes[name] = Catalog(schema, SystemClock(), who=name)

    def stop_plane(self, name):
        if name in self.planes:
            self.planes.pop(name).close()

    def reach(self, step):
        if step in self.faults:
            raise self.faults.pop(step)

    def release(self):
        self.stop_plane("old")
        self.reach("release")
        return {"models": ["returns"]}

    def resume(self):
        self.start_plane("old")

    def leave_rotation(self):
        self.healthy.remove("old")
        assert self.healthy

    def stop(self):
        assert self.healthy == {"new"}
        self.reach("stop")
        return {"requests": 7}

    def start(self, notes):
        assert notes == {"models": ["returns"]}
        self.reach("restore")
        self.start_plane("new")
        self.reach("start")

    def abandon(self, has_home):
        self.reach("abandon")
        assert has_home
        self.stop_plane("new")

    def enter_rotation(self):
        self.reach("enter_rotation")
        self.healthy.add("new")

    def finish(self, notes):
        self.reach("finish")
        self.last_notes = notes

    def run_old(self):
        with closing(TakeoverRecord(self.settings)) as record, suppress(Killed):
            wait_until(record.open_request, 60, "the new cluster's request")
            hand_over(record, "old", self, sleep)

    def run_new(self, is_repeated=False):
        with closing(TakeoverRecord(self.settings)) as record, suppress(Killed):
            wait_until(lambda: record.join_as(Participant.SUCCESSOR), 60, "the lock")
            successor = Successor(record, "new", sleep)
            if is_repeated or successor.request():
                successor.complete(self, 1)

    def run(self, is_repeated=False):
        with ThreadPoolExecutor(1) as thread:
            old = thread.submit(self.run_old)
            try:
                self.run_new()
                if is_repeated:
                    self.run_new(is_repeated=True)
            finally:
                old.result()

    def assert_runs_on(self, name):
        assert self.planes.keys() == self.healthy == {name}
        with closing(TakeoverRecord(self.settings)) as record:
            assert record.is_replaced("old") == (name == "new")
            assert not record.is_replaced("new")


@pytest.fixture
def clusters(postgres):
    clusters = Clusters(postgres.database(f"takeover_{secrets.token_hex(4)}"))
    yield clusters
    for name in list(clusters.planes):
        clusters.stop_plane(name)


@pytest.mark.parametrize("step", ["release", "restore", "start"])
def test_the_old_cluster_resumes_after_a_failure_and_hands_over_later(clusters, step):
    clusters.faults = {step: Unavailable("the disk is full")}
    with pytest.raises(Unavailable, match="the disk is full"):
        clusters.run()
    clusters.assert_runs_on("old")
    clusters.run()
    clusters.assert_runs_on("new")
    assert clusters.last_notes == {"requests": 7}


def test_the_old_cluster_resumes_if_the_new_one_disappears(clusters):
    clusters.faults = {"restore": Killed(), "abandon": Killed()}
    clusters.run()
    clusters.assert_runs_on("old")


@pytest.mark.parametrize("step", ["start", "enter_rotation", "finish"])
def test_a_killed_command_can_be_run_again(clusters, step):
    clusters.faults = {step: Killed(), "abandon": Killed()}
    clusters.run(is_repeated=True)
    clusters.assert_runs_on("new")
    assert clusters.last_notes == {"requests": 7}


def test_the_new_cluster_finishes_without_a_lost_old_head(clusters):
    clusters.faults = {"stop": Killed()}
    clusters.run()
    clusters.assert_runs_on("new")
    assert clusters.last_notes is None


def test_a_home_that_was_never_uploaded_is_not_used(clusters):
    clusters.faults = {"release": Killed()}
    with pytest.raises(Unavailable, match="its head stopped responding"):
        clusters.run()
    assert (clusters.planes, clusters.healthy) == ({}, {"old"})


def test_an_earlier_release_is_left_alone(clusters):
    with pytest.raises(Conflict, match="too old"):
        clusters.run_new()
    clusters.assert_runs_on("old")


def test_nothing_is_taken_over_from_a_stopped_platform(clusters):
    clusters.stop_plane("old")
    with closing(TakeoverRecord(clusters.settings)) as record:
        assert not Successor(record, "new", sleep).request()
        assert record.open_request() is None
