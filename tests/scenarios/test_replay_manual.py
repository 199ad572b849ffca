"""The guides to backtests and replay print what they show."""

import pytest

from tests.support.app.installation import installed
from tests.support.app.manual import Reader, blocks, is_shown

pytestmark = [pytest.mark.thorough, pytest.mark.cluster, pytest.mark.timeout(900)]


def test_the_guides_work_as_printed(tmp_path):
    with installed(tmp_path) as platform:
        reader = Reader(platform, tmp_path / "shell")
        for block in (*blocks("guides/backtests"), *blocks("guides/replay")):
            printed = reader.follow(block)
            assert block.output is None or is_shown(printed, block.output), printed
    assert "buying:orders_30d" in (tmp_path / "shop" / "replay.md").read_text()
