"""A draft's objects are those that its files define."""

import pytest

from tests.support.training.drafting.structure import ROWS, Draft, days, loans, random, write
from tondo.app.projects.apply.service.loading.paths import load_library
from tondo.features.durations import DAY
from tondo.features.reading.format import Format
from tondo.training.drafting.project import draft_project
from tondo.training.writing.comparison import changed_field

__all__ = ["random"]


@pytest.mark.parametrize("is_forecast", [False, True])
def test_the_files_define_the_drafted_objects(tmp_path, random, is_forecast):
    rows, options = loans(random, reader_id=random.integers(0, 40, ROWS)), {}
    if is_forecast:
        rows = {"day": days(range(ROWS)), "shop": ["a"] * ROWS, "y": random.normal(size=ROWS)}
        options = {"ahead": 2 * DAY, "key": "shop"}
    project = draft_project("p", write(tmp_path, {"loans": rows}), "y", format=Format(), **options)
    assert [path.name for path in tmp_path.iterdir()] == ["loans.csv"]
    project.write(tmp_path / "p")
    library = load_library(tmp_path / "p")
    assert [*library.services()] == [project.definitions[-1]]
    assert not changed_field(project.model, Draft(tmp_path / "p").model)
    assert "  # what the model predicts\n" in Draft(tmp_path / "p").definitions
