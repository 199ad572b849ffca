"""The evaluation of a version as one HTML page that needs nothing else.

Its numbers are kept with the version as data, so that the page can be drawn again, with other costs
or by a later release.
"""

from __future__ import annotations

from pathlib import Path

import orjson

from tondo.training.evaluation_page.numbers import measured, page_numbers
from tondo.training.evaluation_page.results import PageNumbers
from tondo.training.evaluation_page.thresholds import Costs
from tondo.training.gallery import ModelVersion
from tondo.training.package.package import read_json

__all__ = ["Costs", "measured", "page_numbers", "write_numbers", "write_page"]


def write_numbers(path: Path, numbers: PageNumbers) -> Path:
    """Writes the numbers of a page."""
    path.write_bytes(orjson.dumps(numbers, option=orjson.OPT_SERIALIZE_NUMPY))
    return path


def write_page(
    path: Path, numbers: Path, version: ModelVersion, costs: Costs | None = None
) -> Path:
    """Draws the page of a version from the file of its numbers."""
    from tondo.training.evaluation_page.rendering import render

    path.write_text(render(read_json(numbers), version, costs), encoding="utf-8")
    return path
