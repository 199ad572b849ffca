"""Every code of a finding is listed, has a case that raises it, and a near miss that does not."""

import re
from importlib import import_module

import pytest

from tests.support.findings.cases import CASES, Lab
from tests.support.paths import ROOT
from tondo.features.findings import FindingError
from tondo.features.findings.codes import CODES, PROOFS
from tondo.features.user_code.findings import HINTS, finding


def test_the_list_has_exactly_the_codes_in_the_source():
    files = (
        file for name in ("app", "features", "training") for file in (ROOT / name).rglob("*.py")
    )
    used = {
        code for file in files for code in re.findall(r'\bFinding\(\s*"([\w-]+)"', file.read_text())
    }
    assert used | {finding(kind, "").code for kind in HINTS} == CODES


@pytest.mark.thorough
@pytest.mark.usefixtures("no_plots")
@pytest.mark.parametrize("is_wrong", [True, False], ids=["mistake", "near miss"])
@pytest.mark.parametrize("code", sorted(CODES))
def test_only_the_mistake_raises_the_code(tmp_path, reported, code, is_wrong):
    for name in ("drafts", "models", "projects", "tables"):  # here, since they import slowly
        import_module(f"tests.support.findings.{name}")
    findings, refusal = [], ""
    try:
        findings += CASES[code](Lab(tmp_path, is_wrong)) or ()
    except FindingError as error:
        refusal = error.what.splitlines()[0]
    assert is_wrong or not refusal
    findings += reported
    assert (code in {each.code for each in findings} or code in refusal) == is_wrong, findings
    is_error = code in refusal or any((f.code, f.severity) == (code, "error") for f in findings)
    assert code in PROOFS or not is_error
