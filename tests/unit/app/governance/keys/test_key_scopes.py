"""A new key reaches what it was made for, and a released one what it was given."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest

from tests.conftest import Tondo
from tests.support.app.released_home import RELEASED, unpacked
from tests.support.app.two_projects import TwoProjects
from tondo.app.access.keys import KeyFile
from tondo.app.catalog.changes import Put
from tondo.app.catalog.ownership import SERVED_KINDS, projects_by_subject
from tondo.app.catalog.resources import make
from tondo.app.installation.compose import open_platform
from tondo.app.installation.home import Home
from tondo.features.testing import ManualClock
from tondo.serving.web.access import FileKeyValidator

SHOP = ["models/fraud", "features/fraud", "sources/payments"]
GARDEN = ["models/garden.fraud", "features/garden.fraud", "sources/garden.payments"]
LATER = {"models/fraud2": "later"}


def reached(secret: str, subjects: dict[str, str], path: Path, **options: bool) -> list[str]:
    """Returns the subjects that a replica lets the key call."""
    keys = FileKeyValidator(path, ManualClock(), lambda: subjects, **options)
    header = f"Bearer {secret.strip()}".encode()
    assert keys.allows(header)
    return [subject for subject in subjects if keys.allows_path(header, f"/v1/{subject}")]


def test_a_key_is_for_the_project_that_was_meant(
    tmp_path: Path, tondo: Tondo, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each case is the current project, the options, and what the key reaches, if it is created."""
    teams = TwoProjects(tmp_path, tondo)
    with teams.platform.catalog() as catalog:
        projects = projects_by_subject(catalog.resources(*SERVED_KINDS))
    subjects = {name: projects[name] for name in (*SHOP, *GARDEN)} | LATER
    cases = [
        ("", "", None),
        ("", "--role viewer", None),
        ("", "--only models/*", None),
        ("", "--only models/unknown", None),
        ("", "--only models/f* --only features/garden.fraud", None),
        ("", "--project shop --all-projects", None),
        ("", "--only models/fraud*", SHOP[:1]),
        ("", "--only models/fraud --only features/garden.fraud", [SHOP[0], GARDEN[1]]),
        ("", "--project garden --only models/fraud", GARDEN[:1]),
        ("", "--project shop --project garden", [*SHOP, *GARDEN]),
        ("", "--all-projects", [*subjects]),
        ("", "--all-projects --only models/*", [SHOP[0], GARDEN[0], *LATER]),
        ("", "--role viewer --project shop --only sources/*", SHOP[2:]),
        ("garden", "", GARDEN),
        ("garden", "--role viewer", []),
        ("garden", "--only models/*", GARDEN[:1]),
        ("garden", "--only models/fraud", GARDEN[:1]),
        ("shop", "--only models/garden.fraud", GARDEN[:1]),
    ]
    for number, (current, options, expected) in enumerate(cases):
        monkeypatch.setenv("TONDO_PROJECT", current)
        ran = tondo("keys", "create", f"k{number}", *options.split())
        actual = reached(ran.out, subjects, teams.platform.home.keys) if ran.code == 0 else None
        assert actual == expected, (current, options, ran.err)
    monkeypatch.delenv("TONDO_PROJECT")
    hint = re.findall(r"--project \w+", tondo("keys", "create", "ci", "--role", "owner").err)
    ran = tondo("keys", "create", "ci", "--role", "owner", *hint[0].split())
    assert "Scope: owner of garden" in ran.err
    assert "models/fraud* in shop" in tondo("keys", "list").out
    assert teams.ask("operator", "/keys", {"name": "a"}).status_code == 400
    assert teams.ask("owner-shop", "/keys", {"name": "a", "all_projects": True}).status_code == 400


def test_a_key_does_not_grow_to_later_projects(tondo: Tondo) -> None:
    """Without a project, it is for served files. With one, it is for that project."""
    platform, subjects = open_platform(), {"models/fraud": "shop", **LATER}
    for_files = tondo("keys", "create", "files").out
    assert "no project yet" in tondo("keys", "create", "ci", "--role", "viewer").err
    with platform.catalog_writer("a test") as catalog:
        catalog.write([Put(make("Project", "shop", {}, project="shop"), 0)])
    for_shop, viewer = (tondo("keys", "create", *each) for each in ("a", ("b", "--role", "viewer")))
    path = platform.home.keys
    assert reached(for_files, subjects, path) == []
    assert reached(for_files, subjects, path, serves_file=True) == [*subjects]
    assert reached(for_shop.out, subjects, path) == ["models/fraud"]
    assert reached(for_shop.out, subjects, path, serves_file=True) == ["models/fraud"]
    assert [*platform.keys().find(viewer.out.strip()).identity.roles] == ["shop"]


@pytest.mark.thorough
def test_released_keys_keep_their_scope(tmp_path: Path) -> None:
    """They also do after the file was written again."""
    home = Home(unpacked(tmp_path, 5) / ".tondo")
    secrets = json.loads((RELEASED / "home-v5.json").read_text())["keys"]
    subjects = {"models/returned": "shop", "sources/orders": "shop", **LATER}
    subjects |= {"models/tea": "cafe", "features/regulars": "cafe"}
    expected = {
        "service": ([*subjects], {}),
        "scoring": (["models/returned"], {}),
        "lookup": (["features/regulars"], {}),
        "sending": (["sources/orders"], {}),
        "cafe/till": (["models/tea", "features/regulars"], {}),
        "api": ([], {"*": "operator"}),
        "viewer": ([], {"*": "viewer"}),
        "gardener": ([], {"garden": "developer"}),
        "cafe-owner": ([], {"cafe": "owner"}),
    }
    keys = KeyFile(home.keys, ManualClock())
    keys.create("new", ["models/*"], projects=["shop"])
    for name, scope in expected.items():
        roles = {project: r.word for project, r in keys.find(secrets[name]).identity.roles.items()}
        assert (reached(secrets[name], subjects, home.keys), roles) == scope, name
