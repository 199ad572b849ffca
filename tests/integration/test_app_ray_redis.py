"""The Redis in which Ray's head keeps its state: its variables, and what `tondo doctor` says."""

from __future__ import annotations

import pytest

from tests.servers.redis import redis_server
from tondo.app.errors import SettingsError
from tondo.app.installation.node_environment import head_environment
from tondo.app.installation.settings import load_settings
from tondo.app.monitoring.diagnostics.service.ray_state import check_ray_redis, single_head_hint

pytestmark = [pytest.mark.thorough, pytest.mark.redis]


def settings(url="", password_file=""):
    variables = {"TONDO_RAY_REDIS_URL": url, "TONDO_RAY_REDIS_PASSWORD_FILE": str(password_file)}
    return load_settings(environ=variables)


def test_the_head_gets_an_address_that_ray_can_parse(tmp_path, monkeypatch):
    monkeypatch.setenv("RAY_external_storage_namespace", "mine")
    (tmp_path / "password").write_text("secret\n")
    assert head_environment(settings()) == {}
    assert head_environment(settings("rediss://a%40b@db.example.com/0", tmp_path / "password")) == {
        "RAY_REDIS_ADDRESS": "rediss://db.example.com:6379",
        "RAY_external_storage_namespace": "mine",
        "REDIS_USERNAME": "a@b",
        "REDIS_PASSWORD": "secret",
    }


@pytest.mark.parametrize("url", ["redis://a/1", "redis://a?sentinel=main", "redis://u:pass@a"])
def test_what_ray_would_ignore_is_refused(url):
    with pytest.raises(SettingsError, match="redis_url"):
        settings(url)


def test_the_running_head_counts_more_than_the_setting():
    assert "Set ray.redis_url" in single_head_hint(settings(), None)
    assert "tondo env --head" in single_head_hint(settings("redis://a"), ["gcs_server"])
    assert single_head_hint(settings("redis://a"), None) is None
    assert single_head_hint(settings(), ["gcs_server", "--redis_address=a"]) is None


def test_a_server_that_evicts_or_is_down_is_reported(tmp_path):
    with redis_server(tmp_path) as server:
        check_ray_redis(settings(server.url))
    with pytest.raises(SettingsError, match=r"ray\.redis_url cannot be reached"):
        check_ray_redis(settings(server.url))
    with (
        redis_server(tmp_path, ["--maxmemory-policy", "allkeys-lru"]) as server,
        pytest.raises(SettingsError, match="evicts"),
    ):
        check_ray_redis(settings(server.url))
