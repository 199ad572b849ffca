"""Secrets and rows are private to their owner, whoever created the file or folder."""

from __future__ import annotations

import os
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

import tondo as library
from tests.support.other_users import POD_GROUP, USER, mount_with_fs_group, open_files, run_as_user
from tondo.app.access.login import sessions
from tondo.app.errors import BadInput
from tondo.app.installation import node_environment
from tondo.app.installation.compose import open_platform
from tondo.app.installation.home import Home
from tondo.app.installation.private_files import require_private_files
from tondo.app.installation.settings import load_settings, variables
from tondo.features.system.files import cache_folder
from tondo.features.system.ray_token import ensure_private_token

needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can act as other users")
pytestmark = pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning")


@pytest.fixture
def disk(monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """A folder that everyone can reach, unlike pytest's own."""
    with tempfile.TemporaryDirectory(dir="/tmp") as name:
        folder = create(Path(name), 0o755)
        monkeypatch.setenv("HOME", str(create(folder / "user", 0o755)))
        monkeypatch.setenv("XDG_CACHE_HOME", str(folder / "cache"))
        monkeypatch.setenv("XDG_CONFIG_HOME", str(folder / "config"))
        monkeypatch.setenv("TONDO_HOME", str(folder / "home"))
        for variable in ("RAY_AUTH_MODE", "RAY_AUTH_TOKEN", "RAY_AUTH_TOKEN_PATH"):
            monkeypatch.delenv(variable, raising=False)
        yield folder


def create(path: Path, mode: int, text: str = "") -> Path:
    """A file with this text, or a folder."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text) if text else path.mkdir(exist_ok=True)
    path.chmod(mode)
    return path


def mode_of(path: Path) -> int:
    return path.stat().st_mode & 0o7777


@pytest.mark.parametrize("mode", [0o755, 0o777, 0o750])
def test_opening_a_home_closes_it_and_the_disks_that_it_links_to(disk: Path, mode: int):
    home, other_disk = create(disk / "home", mode), create(disk / "large", mode)
    (home / "lake").symlink_to(other_disk)
    library.open()
    assert (mode_of(home), mode_of(other_disk), mode_of(disk)) == (0o700, 0o700, 0o755)


@pytest.mark.parametrize(("name", "mode"), [("user", 0o755), (".", 0o755), ("scratch", 0o1777)])
def test_a_folder_that_others_rely_on_is_refused_and_unchanged(disk: Path, name: str, mode: int):
    folder = create(disk / name, mode)
    with pytest.raises(BadInput, match="other programs use this folder") as refusal:
        library.open(folder)
    assert mode_of(folder) == mode
    library.open(refusal.value.hint.split()[-1].removesuffix("."))


def test_every_setting_with_a_secret_file_is_closed(disk: Path):
    public = ("ca_file", "certificate_file")
    files = {
        variable: create(disk / variable, 0o666, "secret")
        for variable, setting in variables().items()
        if setting.endswith("_file")
    }
    require_private_files(
        load_settings(environ={**os.environ, **{v: str(f) for v, f in files.items()}})
    )
    assert set(open_files(disk)) == {f for v, f in files.items() if v.lower().endswith(public)}


def test_tokens_sessions_caches_and_the_folder_of_a_node_are_closed(
    disk: Path, monkeypatch: pytest.MonkeyPatch
):
    for name in ("user/.ray/auth_token", "token", "cache/tondo/findings/a", "node/tls/node.key"):
        create(disk / name, 0o666, "secret")
    create(disk / "config/tondo/sign-ins/a.json", 0o666, "secret")
    monkeypatch.setattr(node_environment, "LOCAL", str(disk / "node"))
    ensure_private_token()
    monkeypatch.setenv("RAY_AUTH_TOKEN_PATH", str(disk / "token"))
    node_environment.machine_environment(load_settings(), None)
    cache_folder("code")
    sessions._sessions_folder()
    assert open_files(disk) == []
    assert mode_of(disk / "user") == mode_of(disk / "cache") == 0o755


@needs_root
@pytest.mark.parametrize("mode", [0o2775, 0o2777, 0o3777], ids=oct)
def test_a_volume_with_fs_group_is_private_at_each_start(
    disk: Path, monkeypatch: pytest.MonkeyPatch, mode: int
):
    volume = create(disk / "home", mode)
    create(volume / "lost+found", 0o700)
    for name in ("token", "password"):
        os.chown(create(disk / "secrets" / name, 0o440, "secret"), 0, POD_GROUP)
    monkeypatch.setenv("RAY_AUTH_TOKEN_PATH", str(disk / "secrets/token"))
    monkeypatch.setenv("TONDO_ONLINE_REDIS_PASSWORD_FILE", str(disk / "secrets/password"))
    load_settings()

    def start() -> None:
        platform = open_platform()
        require_private_files(platform.settings)
        ensure_private_token()
        (folder := platform.home.make() / f"start-{os.getpid()}").mkdir()
        (folder / "rows").write_text("rows")

    for _ in range(2):
        mount_with_fs_group(volume)
        run_as_user(start)
        assert open_files(volume) == []
    assert len([*volume.glob("*/rows")]) == 2
    assert mode_of(volume) == mode


@needs_root
@pytest.mark.parametrize("name", ["home", "password"])
def test_what_another_user_left_open_is_refused_until_the_hint_is_followed(
    disk: Path, monkeypatch: pytest.MonkeyPatch, name: str
):
    path = create(disk / name, 0o777, "secret" if name == "password" else "")
    os.chown(path, USER + 7, USER + 7)
    monkeypatch.setenv("TONDO_ONLINE_REDIS_PASSWORD_FILE", str(disk / "password"))
    settings, hint = load_settings(), create(disk / "hint", 0o666, "none")

    def refuse() -> None:
        with pytest.raises(BadInput, match=f"other users can access {path}") as refusal:
            require_private_files(settings)
        hint.write_text(refusal.value.hint)

    run_as_user(refuse)
    subprocess.run(
        hint.read_text().splitlines()[0].removeprefix("Run: sudo"), shell=True, check=True
    )
    run_as_user(lambda: require_private_files(settings))
    assert mode_of(path) == 0o700


@needs_root
def test_a_secret_that_root_gave_to_a_group_stays_as_it_is(
    disk: Path, monkeypatch: pytest.MonkeyPatch
):
    os.chown(file := create(disk / "password", 0o640, "secret"), 0, POD_GROUP)
    monkeypatch.setenv("TONDO_ONLINE_REDIS_PASSWORD_FILE", str(file))
    require_private_files(load_settings())
    assert mode_of(file) == 0o640


@needs_root
def test_a_folder_inside_a_private_one_is_not_refused(tmp_path: Path):
    os.chown(home := create(tmp_path / "home", 0o777), USER, USER)
    assert Home(home).make() == home
