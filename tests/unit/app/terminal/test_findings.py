"""How findings reach the user: in a terminal, in JSON and in Python, and what a project changes."""

import copy
import json
import pickle
import warnings

import pytest
import yaml

from tests.support.findings.cases import Lab, row
from tondo.app.terminal.finding_history import FindingHistory
from tondo.app.terminal.findings import MAX_SHOWN, format_findings, printing_findings
from tondo.features.findings import Finding, TondoWarning
from tondo.features.findings.severities import with_severities

MISTAKE = "count().where(col('s').contains('a|b'))"


@pytest.fixture
def _repeated_findings():
    """Unlike the other tests, these have the real history."""


@pytest.fixture
def lab(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    return Lab(tmp_path)


def test_a_finding_survives_copies_and_json():
    finding = Finding("old-data", "It is old", "Load more.", "v", "error")
    for other in (
        copy.deepcopy(finding),
        pickle.loads(pickle.dumps(finding)),
        Finding(**finding.data()),
    ):
        assert (str(other), other.data()) == ("It is old. Load more.", finding.data())


def test_json_has_findings_only_as_data(lab, tondo):
    data = tondo("plan", lab.write(MISTAKE), "-o", "json").data
    (finding,) = data["findings"]
    assert [finding[key] for key in ("code", "severity", "subject")] == [
        "literal-pattern",
        "warning",
        "v:y",
    ]
    assert "warnings" not in data


def test_python_gets_a_warning_at_its_own_line_and_can_filter_by_code(lab):
    with pytest.warns(TondoWarning) as caught:
        result = lab.store.plan(lab.write(MISTAKE))
    ours = [each for each in caught if issubclass(each.category, TondoWarning)]
    assert [(each.filename, each.message.finding.code) for each in ours] == [
        (__file__, "literal-pattern")
    ]
    assert yaml.safe_load(yaml.safe_dump(result["findings"])) == result["findings"]
    with warnings.catch_warnings(action="error"):
        warnings.filterwarnings("ignore", "literal-pattern")
        lab.store.plan(lab.project)


@pytest.mark.parametrize("can_save", [True, False])
def test_many_findings_of_one_code_hide_no_other(lab, tondo, can_save):
    if not can_save:
        lab.file("cache", "not a folder")
    features = f"features={{f'y{{n}}': {MISTAKE} for n in range(9)}}"
    text = tondo("plan", lab.write(view=features, spec="shared: [nothing]")).out
    assert "[unknown-name]" in text
    assert text.count("\n! ") == (MAX_SHOWN if can_save else 10)
    assert ("Not shown: 4 literal-pattern. Run: tondo findings" in text) == can_save
    assert len(tondo("findings", "-o", "json").data) == 10 * can_save


def test_a_warning_is_repeated_only_by_the_command_that_showed_it(lab, tondo):
    for _ in range(2):
        assert "[literal-pattern]" in tondo("plan", lab.write(MISTAKE)).out
    applied = tondo("apply", lab.project, "--yes")
    assert (applied.out + applied.err).count("literal-pattern") == 1
    assert "Not shown: 1 literal-pattern" in applied.out


def test_messages_that_quote_rows_are_kept_only_where_an_erasure_removes_them(lab, tondo, tmp_path):
    def files_with_key():
        return [path for path in tmp_path.rglob("findings/*") if "u4711" in path.read_text()]

    lab.apply("count().where(col('k') == 'U4711')").load(row(k="u4711"))
    assert "u4711" in tondo("features", "materialize", "v").err
    assert "u4711" in tondo("findings").out
    assert [path.parent.parent.name for path in files_with_key()] == ["run"]
    assert tondo("features", "erase", "user", "--key", "k=u4711", "--yes").code == 0
    assert files_with_key() == []
    assert "[unmatched-constant" in tondo("findings").out


def test_without_a_home_messages_that_may_quote_rows_are_all_printed_and_not_kept(lab, tmp_path):
    findings = [Finding("key-spelling", f"found the key 4711.{n}") for n in range(9)]
    with printing_findings(FindingHistory(lambda: None)):
        assert len(format_findings(findings)) == 9
    (path,) = (tmp_path / "cache").rglob("*.json")
    assert "4711." not in path.read_text()
    assert [each.code for each in FindingHistory(lambda: None).last()] == ["key-spelling"] * 9


def test_a_note_is_shown_once(lab, tondo):
    lab.apply()
    files = [lab.file(f"{n}.json", json.dumps([row(n, extra=1)])) for n in (1, 2)]
    assert [
        "[skipped-columns]" in tondo("features", "ingest", "events", file).err for file in files
    ] == [True, False]


@pytest.mark.parametrize(
    ("setting", "severity"),
    [
        ("acknowledge: [literal-pattern]", "acknowledged"),
        ("acknowledge: ['literal-pattern:v:*'], error: [all]", "acknowledged"),
        ("acknowledge: ['literal-pattern:w:y']", "warning"),
        ("error: [literal-pattern]", "error"),
        ("error: [all]", "error"),
        ("error: [old-data]", "warning"),
    ],
)
def test_a_project_sets_the_severity_and_an_error_prevents_the_apply(lab, tondo, setting, severity):
    planned = tondo("plan", lab.write(MISTAKE, spec=f"findings: {{{setting}}}"), "-o", "json")
    assert [each["severity"] for each in json.loads(planned.out)["findings"]] == [severity]
    assert ("literal-pattern" in planned.err) == (severity != "acknowledged")
    assert planned.code == tondo("apply", lab.project, "--yes").code == (severity == "error")
    assert bool(lab.store.resources("FeatureView")) == (severity != "error")


def test_an_unknown_code_is_refused_with_a_suggestion(lab, tondo):
    refused = tondo("plan", lab.write(spec="findings: {error: [old-date]}"))
    assert refused.code
    assert "old-data" in refused.err


@pytest.mark.parametrize(
    ("subjects", "severity"), [(["a:*"], "error"), (["a:x", "b:y"], "acknowledged")]
)
def test_every_subject_must_be_acknowledged(subjects, severity):
    setting = {"acknowledge": [f"nan-values:{each}" for each in subjects], "error": ["all"]}
    (finding,) = with_severities(
        [Finding("nan-values", "", subject="a:x, b:y")], {"findings": setting}
    )
    assert finding.severity == severity
