"""The templates and examples raise no warnings."""

from datetime import UTC, datetime

import pytest

import tondo
from tests.support.paths import ROOT
from tondo.app.projects.starter.service.templates import STARTERS, create_project

pytestmark = [
    pytest.mark.thorough,
    pytest.mark.filterwarnings("error::tondo.features.findings.TondoWarning"),
]


@pytest.mark.parametrize("name", ["baskets", "flights"])
def test_an_example_is_planned_without_findings(name):
    assert tondo.open().plan(ROOT / "examples" / name)["findings"] == []


@pytest.mark.usefixtures("no_plots")
@pytest.mark.parametrize("template", STARTERS)
def test_a_template_is_loaded_trained_and_materialized_without_warnings(tmp_path, template):
    store, project = tondo.open(), tmp_path / "shop"
    create_project(project, template, datetime.now(UTC))
    changes = store.apply(project)["changes"]
    for file in (project / "data").iterdir():
        store.ingest(file.stem, file)
    (family,) = (each["name"] for each in changes if each["kind"] == "ModelFamily")
    run = store.train(family, local=True, promote=True)
    assert run["promoted"]
    for view in run["toMaterialize"]:
        store.materialize(view)
    assert store.train(family, local=True, promote=True, seed=1)["promoted"]
