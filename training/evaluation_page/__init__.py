"""Renders a model version's evaluation as a self-contained HTML page.

The page's data is stored with the version, so it can be rendered again with different costs or by a
later release.
"""

from __future__ import annotations

from pathlib import Path

import orjson

from tondo.training.evaluation_page.numbers import build_page_data, measured
from tondo.training.evaluation_page.results import PageNumbers
from tondo.training.evaluation_page.thresholds import Costs
from tondo.training.gallery import ModelVersion
from tondo.training.package.package import read_json

__all__ = ["Costs", "build_page_data", "measured", "write_numbers", "write_page"]


def write_numbers(path: Path, page_data: PageNumbers) -> Path:
    """Writes an evaluation page's data to a JSON file."""
    path.write_bytes(orjson.dumps(page_data, option=orjson.OPT_SERIALIZE_NUMPY))
    return path


def write_page(
    path: Path, data_path: Path, version: ModelVersion, costs: Costs | None = None
) -> Path:
    """Renders a version's evaluation page from its JSON data file."""
    from tondo.training.evaluation_page.rendering import render

    path.write_text(render(read_json(data_path), version, costs), encoding="utf-8")
    return path
