"""Draws the pictures of reports for the documentation.

``python -m tests.report_pictures backtest.html replay.html`` takes pages that ``tondo backtest``
and ``tondo replay`` wrote with ``--out``.
"""

from __future__ import annotations

import io
import sys
from pathlib import Path

from PIL import Image

from tests.support.app.browser import browsing
from tests.support.paths import ROOT


def draw(*paths: Path) -> None:
    """Writes a picture of each page down to its first chart, named after the file."""
    with browsing("file://") as page:
        for path in paths:
            page.goto(path.resolve().as_uri())
            chart = page.locator(".charts, figure").first
            bottom = chart.evaluate("chart => chart.getBoundingClientRect().bottom")
            page.set_viewport_size({"width": 1280, "height": int(bottom) + 15})
            picture = Image.open(io.BytesIO(page.screenshot()))
            picture.save(ROOT / "docs" / "pictures" / f"{path.stem}.webp", quality=82, method=6)


if __name__ == "__main__":
    draw(*map(Path, sys.argv[1:]))
