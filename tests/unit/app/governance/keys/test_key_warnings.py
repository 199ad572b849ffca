"""A key for a project that does not exist is created, with a warning."""

from __future__ import annotations

import tondo as python_api
from tests.conftest import Tondo
from tondo.app.catalog.changes import Put
from tondo.app.catalog.resources import make
from tondo.app.installation.compose import open_platform


def test_an_unknown_project_is_a_warning(tondo: Tondo, reported) -> None:
    """It may be named by the option or by the key's name, in a command or from Python."""
    warning = 'Project "shpo" does not exist yet. Did you mean shop?'
    assert tondo("keys", "create", "early", "--role", "owner", "--project", "shop").code == 0
    with open_platform().catalog_writer("a test") as catalog:
        catalog.write([Put(make("Project", "shop", {}, project="shop"), 0)])
    for arguments in ("a --role viewer --project shpo --project shop", "shpo/b"):
        ran = tondo("keys", "create", *arguments.split())
        assert (ran.code, ran.err.count("[unknown-name]"), warning in ran.err) == (0, 1, True)
    assert "unknown-name" not in tondo("keys", "create", "shop/c").err
    python_api.open().create_key("d", role="viewer", projects=["shpo"])
    assert warning in "\n".join(map(str, reported))
