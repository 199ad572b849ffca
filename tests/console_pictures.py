"""Draws the pictures of the console for the documentation, from a platform that runs.

``python -m tests.console_pictures URL PATH…`` takes the path of each page after ``/api/console/``,
and an operator's key from TONDO_API_KEY.
"""

from __future__ import annotations

import io
import os
import sys

from PIL import Image

from tests.support.app.browser import HOME, browsing, sign_in
from tests.support.paths import ROOT

_FOLDER = ROOT / "docs" / "pictures"


def draw(url: str, *paths: str) -> None:
    """Writes one picture for each path, named by its first word."""
    _FOLDER.mkdir(exist_ok=True)
    with browsing(url) as page:
        sign_in(page, os.environ["TONDO_API_KEY"])
        for path in paths:
            page.goto(f"{HOME}/{path}".rstrip("/"))
            drawn = Image.open(io.BytesIO(page.screenshot()))
            name = path.partition("?")[0].partition("/")[0] or "home"
            drawn.save(_FOLDER / f"{name}.webp", quality=82, method=6)


if __name__ == "__main__":
    draw(*sys.argv[1:])
