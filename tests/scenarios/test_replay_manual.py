"""The guides to backtests, replay and a new feature print what they show."""

import pytest

from tests.support.app.installation import installed
from tests.support.app.manual import Block, Reader, blocks, is_shown

pytestmark = [pytest.mark.thorough, pytest.mark.cluster, pytest.mark.timeout(900)]


def test_the_guides_work_as_printed(tmp_path):
    with installed(tmp_path) as platform:
        reader = Reader(platform, tmp_path / "shell")
        undo = Block("sh", None, "mv definitions.py.bak definitions.py\n", None)
        replayed = (*blocks("guides/backtests"), *blocks("guides/replay"))
        for block in (*replayed, undo, *blocks("guides/add-a-feature")):
            printed = reader.follow(block)
            assert block.output is None or is_shown(printed, block.output), printed
    assert "buying:orders_30d" in (tmp_path / "shop" / "replay.md").read_text()
