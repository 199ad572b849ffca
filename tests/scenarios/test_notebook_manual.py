"""The manual's page on notebooks works as printed, and gives no warning."""

import pytest

from tests.support.app.installation import installed
from tests.support.app.manual import Block, Reader, blocks

pytestmark = pytest.mark.thorough


def test_the_cells_run_in_one_process(tmp_path):
    setup, *cells = blocks("guides/notebooks")
    code = "".join(cell.text for cell in cells if cell.language == "python")
    with installed(tmp_path) as platform:
        reader = Reader(platform, tmp_path / "shell")
        reader.follow(setup)
        assert "Warning" not in reader.follow(Block("python", None, code, None))
        assert platform.data("models", "show", "shop.returns@champion")["version"] == 2
