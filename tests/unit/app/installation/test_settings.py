"""Settings: layers over each other, checked at start, with errors that name the key."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
import yaml

from tondo.app.errors import SettingsError
from tondo.app.installation.settings import (
    CONFIG_DIR,
    Settings,
    load_settings,
    parse_saved_settings,
    reload_settings,
    single_node_settings,
    variables,
)


def load(tmp_path: Path, text: str = "", **environ: str) -> Settings:
    """Settings from a file of that text and these variables alone."""
    file = tmp_path / "settings.yaml"
    file.write_text(text)
    return load_settings(file, environ, tmp_path)


def test_every_file_of_the_project_is_valid(tmp_path: Path) -> None:
    """Each file in configs/ overlays the defaults without an error, but the gateway's and Ray's."""
    servers, others = (
        CONFIG_DIR / "servers.yaml",
        {CONFIG_DIR / "llm.yaml", CONFIG_DIR / "on-premises.yaml"},
    )
    for file in sorted(set(CONFIG_DIR.glob("*.yaml")) - {servers, *others}):
        assert load_settings(file, {}, tmp_path).http.port > 0, file.name
    with pytest.raises(SettingsError, match=r"the placeholder <\w+> in "):
        load_settings(servers, {}, tmp_path)
    filled = re.sub("<([a-z]+)>", r"\1.example.com", servers.read_text())
    assert single_node_settings(load(tmp_path, filled)) == []


def test_the_environment_wins_over_the_file_over_the_defaults(tmp_path: Path) -> None:
    """Each layer changes what it names and leaves the rest."""
    found = load(tmp_path, "http: {port: 8001, host: 127.0.0.2}", TONDO_HTTP_PORT="8002")
    assert (found.http.port, found.http.host, found.http.auth) == (8002, "127.0.0.2", "on")


def test_the_file_may_be_named_by_a_variable(tmp_path: Path) -> None:
    """TONDO_CONFIG is the file where no other was given."""
    file = tmp_path / "named.yaml"
    file.write_text("http: {port: 8123}")
    assert load_settings(None, {"TONDO_CONFIG": str(file)}, tmp_path).http.port == 8123


def test_home_is_absolute_and_relative_to_the_directory(tmp_path: Path) -> None:
    """A relative home lies in the directory that was given, also with dots in it."""
    assert load_settings(None, {}, tmp_path).home == tmp_path / ".tondo"
    found = load_settings(None, {"TONDO_HOME": "a/../b"}, tmp_path)
    assert found.home == tmp_path / "b"


def test_every_default_can_be_set_by_a_variable(tmp_path: Path) -> None:
    """The variables name exactly the keys of the file with the defaults."""
    base = yaml.safe_load((CONFIG_DIR / "base.yaml").read_text())
    keys = {
        f"{group}.{leaf}" if isinstance(values, dict) else group
        for group, values in base.items()
        for leaf in (values if isinstance(values, dict) else [""])
    }
    assert set(variables().values()) == keys


def test_the_database_of_the_state_has_an_address_for_sqlalchemy(tmp_path: Path) -> None:
    """With the password from its file, whatever characters that has; without a database, none."""
    secret, url = tmp_path / "secret", "postgresql://ann@db:5432/tondo?sslmode=require"
    secret.write_text("p@ss/word\n")
    servers = {"TONDO_STATE_URL": url, "TONDO_STORAGE_URL": "s3://bucket/tondo"}
    found = load_settings(None, servers, tmp_path).state
    assert found.sqlalchemy_uri == "postgresql+psycopg://ann@db:5432/tondo?sslmode=require"
    found = found.model_copy(update={"password_file": str(secret)})
    wanted = "postgresql+psycopg://ann:p%40ss%2Fword@db:5432/tondo?sslmode=require"
    assert found.sqlalchemy_uri == wanted
    assert load_settings(None, {}, tmp_path).state.sqlalchemy_uri == ""


@pytest.mark.parametrize("variable", ["TONDO_STATE_URL", "TONDO_STORAGE_URL"])
def test_tables_and_their_catalog_stay_together(tmp_path: Path, variable: str) -> None:
    """One could not be backed up, or reached from another node, without the other."""
    url = {"TONDO_STATE_URL": "postgresql://db/tondo", "TONDO_STORAGE_URL": "s3://bucket"}[variable]
    with pytest.raises(SettingsError, match="must be set together"):
        load_settings(None, {variable: url}, tmp_path)


def test_a_setting_without_a_value_keeps_its_default(tmp_path: Path) -> None:
    """So does a group of which every line is commented out."""
    assert load(tmp_path, "http:\n  # port: 8001\nray: {temp_dir: }") == load(tmp_path)


@pytest.mark.parametrize("word", ["off", "on", '"off"', '"on"'])
def test_a_switch_may_be_written_bare(tmp_path: Path, word: str) -> None:
    """YAML reads on and off as booleans; they mean what they say all the same."""
    found = load(tmp_path, f"http: {{auth: {word}}}")
    assert found.http.auth == word.strip('"')  # type: ignore[attr-defined]


@pytest.mark.parametrize(
    ("text", "said", "hint"),
    [
        ("http: {prot: 1}", "'prot'", "Did you mean port"),
        ("htp: {port: 1}", "'htp'", "Did you mean http"),
        ("http: 3", "http is a group", "host"),
        ("- 1", "not a mapping", "base.yaml"),
        ("[", "not valid YAML", "base.yaml"),
        ("http: {port: 0}", "http.port = 0", "TONDO_HTTP_PORT"),
        ("http: {port: x}", "http.port = 'x'", "TONDO_HTTP_PORT"),
        ("http: {auth: maybe}", "http.auth = 'maybe'", "TONDO_HTTP_AUTH"),
        ("http: {host: 0.0.0.0, auth: off}", "requires a loopback host", "--config"),
        ("sign_on: {issuer: 'http://sso.test', client_id: x}", "https://", ""),
        ("sign_on: {issuer: sso.test, client_id: x}", "https://", ""),
        ("sign_on: {issuer: 'https://[', client_id: x}", "https://", ""),
        ("sign_on: {issuer: 'https://sso.test'}", "client_id", ""),
        ("sign_on: {client_id: x}", "issuer", ""),
        ("sign_on: {scopes: email}", "sign_on.scopes", "TONDO_SIGN_ON_SCOPES"),
        (
            "http: {port: 8265}",
            "http.port and dashboard.port must use different ports, but both are 8265",
            "--config",
        ),
        ("serving: {first_replica_port: 31001}", "too small", ""),
        ("serving: {replicas: 3, first_replica_port: 5, last_replica_port: 6}", "too small", ""),
        (
            "serving: {max_replicas: 3, first_replica_port: 5, last_replica_port: 6}",
            "too small",
            "",
        ),
        ("control: {interval_s: .inf}", "control.interval_s", "TONDO_CONTROL_INTERVAL_S"),
        ("control: {interval_s: .nan}", "control.interval_s", "TONDO_CONTROL_INTERVAL_S"),
        ("control: {interval_s: 0}", "control.interval_s", "TONDO_CONTROL_INTERVAL_S"),
        ("online: {store: mongo}", "online.store = 'mongo'", "TONDO_ONLINE_STORE"),
        ("online: {redis_url: 'redis://:secret@h'}", "redis_password_file", ""),
        ("online: {redis_url: 'redis://h?password=secret'}", "redis_password_file", ""),
        ("stream: {redis_url: 'redis://:secret@h'}", "redis_password_file", ""),
        ("online: {redis_url: http://h}", "online.redis_url", "TONDO_ONLINE_REDIS_URL"),
        ("online: {cassandra_keyspace: 'A-b'}", "online.cassandra_keyspace", ""),
        ("online: {cassandra_ca_file: ca.pem}", "online.cassandra_ca_file", ""),
        ("home: ''", "must not be empty", "TONDO_HOME"),
        ("home: ~nobody.of.this.name/x", "home", "Use an absolute path"),
    ],
)
def test_invalid_setting_is_named_in_the_error(
    tmp_path: Path, text: str, said: str, hint: str
) -> None:
    """An unknown key, a wrong value or a contradiction: the error names it and says where to go."""
    with pytest.raises(SettingsError) as caught:
        load(tmp_path, text)
    assert said in caught.value.what
    assert hint in caught.value.hint
    assert "Value error" not in caught.value.what


def test_a_file_that_is_not_text_is_refused(tmp_path: Path) -> None:
    """Bytes that are not UTF-8 are told as such."""
    file = tmp_path / "x.yaml"
    file.write_bytes(b"\xff\xfe")
    with pytest.raises(SettingsError, match="not valid YAML"):
        load_settings(file, {}, tmp_path)


@pytest.mark.parametrize("place", ["missing.yaml", "."])
def test_a_file_that_cannot_be_read_is_refused(tmp_path: Path, place: str) -> None:
    """A missing file and a directory are told with the path."""
    with pytest.raises(SettingsError, match=str(tmp_path)):
        load_settings(tmp_path / place, {}, tmp_path)


@pytest.mark.parametrize("content", [None, "[", "- 1", "http: {port: 0}"])
def test_hints_name_files_that_exist(tmp_path: Path, content: str | None) -> None:
    """The settings to start from are found in a checkout and in an installed package."""
    file = tmp_path / "mine.yaml"
    if content is not None:
        file.write_text(content)
    with pytest.raises(SettingsError) as caught:
        load_settings(file, {}, tmp_path)
    (named,) = re.findall(r"(/\S+\.yaml)", caught.value.hint)
    assert list(Path(named).parent.glob(Path(named).name))


def test_an_unknown_variable_is_refused_with_the_nearest(tmp_path: Path) -> None:
    """A mistyped variable is never silently without effect."""
    with pytest.raises(SettingsError) as caught:
        load_settings(None, {"TONDO_HTTP_PRT": "1"}, tmp_path)
    assert "TONDO_HTTP_PORT" in caught.value.hint


def test_a_refused_setting_does_not_show_a_password(tmp_path: Path) -> None:
    """An error about a URL with a password says so without repeating it."""
    with pytest.raises(SettingsError) as caught:
        load(tmp_path, "online: {redis_url: 'redis://:swordfish@h'}")
    assert "swordfish" not in str(caught.value)


def test_settings_survive_the_record_of_the_cluster(tmp_path: Path) -> None:
    """What ``up`` writes down is read back the same, by a release with more settings, too."""
    found = load_settings(None, {"TONDO_HTTP_PORT": "1234"}, tmp_path)
    recorded = found.model_dump(mode="json")
    assert parse_saved_settings(recorded, found.home) == found
    del recorded["training"], recorded["http"]["host"]
    assert parse_saved_settings(recorded, found.home) == found


def test_a_restart_applies_what_it_can(tmp_path: Path) -> None:
    """Ray keeps its ports and the data their place; the rest follows the file and the variables."""
    running = load_settings(None, {"TONDO_SERVING_LOG_RATE": "0.5"}, tmp_path)
    file = tmp_path / "new.yaml"
    file.write_text(
        "http: {port: 8100, auth: on}\nserving: {replicas: 3}\nonline: {store: redis}\n"
    )
    new, applied, waiting = reload_settings(running, file, {"TONDO_ALERTS_WEBHOOK_URL": "http://a"})
    assert applied == ["serving.replicas", "alerts.webhook_url"]
    assert waiting == ["http.port", "online.store"]
    assert (new.serving.replicas, new.serving.log_rate) == (3, 0.5)
    assert (new.http.port, new.online.store) == (running.http.port, "embedded")
    assert reload_settings(new, None, {}) == (new, [], [])


@pytest.mark.parametrize(
    ("variables", "counts"),
    [
        ({}, (1, 2, 2)),
        ({"TONDO_SERVING_MAX_REPLICAS": "4"}, (1, 2, 4)),
        ({"TONDO_HTTP_HOST": "0.0.0.0"}, (2, 2, 2)),
        ({"TONDO_SERVING_REPLICAS": "1"}, (1, 1, 1)),
        ({"TONDO_SERVING_REPLICAS": "3"}, (3, 3, 3)),
    ],
)
def test_only_a_local_platform_starts_with_one_replica(
    variables: dict[str, str], counts: tuple[int, int, int]
) -> None:
    """The fewest, the fewest for important models, and the most. A number means what it says."""
    settings = load_settings(None, variables)
    serving = settings.serving
    assert (settings.min_replicas, serving.redundant_replicas, serving.replica_limit) == counts
