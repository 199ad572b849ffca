"""The example notebook, in a real Jupyter kernel."""

from __future__ import annotations

import nbformat
import pytest
from nbclient import NotebookClient

from tests.support.app.installation import installed
from tests.support.paths import ROOT
from tondo.app.installation.home import Home

pytestmark = [pytest.mark.thorough, pytest.mark.cluster, pytest.mark.timeout(1_800)]

OPEN = 'tondo.open(project="fleet")'
CHECK = """
served = store.predict("absent", {"tailnum": "N14228"})
assert served["degradation"]["level"] == 0, served
assert third["value"] > 0.7
assert store.run("fleet.absent@champion").predictions().equals(third.predictions())
"""


def test_the_notebook_runs_and_then_runs_again_over_a_connection(tmp_path):
    notebook = nbformat.read(ROOT / "examples/notebook/aircraft.ipynb", as_version=4)
    code = [cell.source for cell in notebook.cells if cell.cell_type == "code"]
    assert sum(bool(line) for cell in code for line in cell.splitlines()) <= 40
    with installed(tmp_path, TONDO_HTTP_API="on") as platform:
        key = f"open({str(Home(platform.home).operator_key)!r}).read().strip()"
        connect = f'tondo.connect({platform.http!r}, {key}, project="fleet")'
        assert OPEN in code[0]
        again = [f"store = {connect}\nstore.ingest(flights, rows)", *code[1:]]
        notebook.cells += map(nbformat.v4.new_code_cell, [code[1], CHECK, *again, CHECK])
        try:
            NotebookClient(notebook, startup_timeout=300).execute(
                env=dict(platform.environment), cwd=str(tmp_path)
            )
        finally:
            nbformat.write(notebook, tmp_path / "executed.ipynb")
    outputs = [output for cell in notebook.cells for output in cell.get("outputs", ())]
    assert not [each.text for each in outputs if each.output_type == "stream"]
    results = [each.data for each in outputs if each.output_type == "execute_result"]
    assert len(results) == 2 * len(code) + 1
    assert all("text/html" in each and each["text/plain"].count("\n") < 25 for each in results)
