"""An online store belongs to one installation, which loads it again when it loses its data."""

import pytest
from redis import Redis

from tests.servers.redis import redis_server
from tests.support.app.installation import assert_eventually, installed
from tests.support.findings.cases import Lab, row
from tondo.app.data.features.service.repairs import find_repairs
from tondo.app.errors import Conflict

pytestmark = [pytest.mark.thorough, pytest.mark.usefixtures("reported"), pytest.mark.timeout(900)]


@pytest.fixture
def settings(tmp_path, monkeypatch):
    with redis_server(tmp_path) as server:
        settings = {"TONDO_ONLINE_STORE": "redis", "TONDO_ONLINE_REDIS_URL": server.url}
        for name, value in settings.items():
            monkeypatch.setenv(name, value)
        yield settings


def count(lab):
    return lab.store.get("svc", {"k": "a"})["values"]["v__y"]


@pytest.mark.cluster
def test_a_running_platform_loads_a_lost_store_again(tmp_path, settings):
    lab = Lab(tmp_path).apply().load(row())
    lab.store.materialize("v")
    with installed(tmp_path, TONDO_SERVING_REPLICAS="1", **settings) as platform:
        platform.tondo("up")
        Redis.from_url(settings["TONDO_ONLINE_REDIS_URL"]).flushall()
        assert find_repairs(lab.store._transport.platform)
        assert_eventually(
            lambda: not find_repairs(lab.store._transport.platform), 600, "the repair"
        )
        assert count(lab) == 1


@pytest.mark.cluster
def test_a_second_installation_is_refused_until_it_takes_over(tmp_path, settings):
    first, second = Lab(tmp_path / "first").apply(), Lab(tmp_path / "second").apply()
    first.load(row()).store.materialize("v")
    with pytest.raises(Conflict, match="another installation"):
        second.load(row(), row(2)).store.materialize("v")
    with pytest.raises(Conflict, match="another installation"):
        count(second)
    assert count(first) == 1
    # An id of its own would keep a standby machine from receiving the primary's.
    assert not second.store._transport.platform.home.installation_id.exists()
    second.store.materialize("v", full=True)
    assert count(second) == 2
    with pytest.raises(Conflict, match="another installation"):
        count(first)
