"""The manual's page on user code prints what it shows."""

import pytest

from tests.support.app.installation import installed
from tests.support.app.manual import Reader, blocks

pytestmark = pytest.mark.thorough


def test_the_page_works_as_printed(tmp_path):
    with installed(tmp_path) as platform:
        reader = Reader(platform, tmp_path / "shell")
        page = blocks("guides/python-features")
        results = [(reader.follow(block), block.output) for block in page]
    ((printed, shown),) = (pair for pair in results if pair[1] is not None)
    assert printed.strip() == shown.strip()
