"""A proof, or a finding that the project has made an error, stops the work before its commit."""

from datetime import UTC, datetime

import pyarrow.parquet as pq
import pytest

from tests.support.findings.cases import Lab, day, row
from tondo.app.installation import entry_point
from tondo.features.findings import FindingError

PROOF = "count(col('x') > 1)"
WINDOW = "count().over(days(1))"


@pytest.fixture
def lab(tmp_path):
    return Lab(tmp_path)


@pytest.mark.parametrize(
    ("mistake", "code", "fix"),
    [
        (PROOF, "count-of-condition", "count().where(col('x') > 1)"),
        ("count(col('flag'))", "count-of-condition", "count().where(col('flag').is_not_null())"),
        ("sum(col('x') < days(7))", "unit-mismatch", "sum(col('x') < days(7) / seconds(1))"),
        ("sum(col('x') < days(7))", "unit-mismatch", "sum(col('x') < int(days(7)))"),
        ("last(col('x') is None)", "python-constant", "last(col('x').is_null())"),
        (
            "count().where((col('s') == 'a') & (col('s') == 'b'))",
            "dead-condition",
            "count().where(col('s').is_in(['a', 'b']))",
        ),
    ],
)
def test_a_proof_refuses_a_new_definition_and_its_fix_is_applied(lab, mistake, code, fix):
    with pytest.raises(FindingError, match=code):
        lab.apply(mistake)
    assert lab.store.resources("FeatureView") == []
    assert len(lab.apply(fix).store.resources("FeatureView")) == 1


def test_the_printed_acknowledgement_works(lab, tondo):
    refused = tondo("apply", lab.write(PROOF), "--yes")
    assert refused.code == 1
    setting = refused.err[refused.err.index("findings: {") :].splitlines()[0]
    assert tondo("apply", lab.write(PROOF, spec=setting), "--yes").code == 0


def test_the_api_refuses_without_the_clients_help(lab):
    body, _ = lab.store._build_apply_request([lab.write(PROOF)])
    with pytest.raises(FindingError, match="nothing was applied"):
        lab.store._apply(body)
    assert lab.store.resources("FeatureView") == []


def test_an_applied_mistake_keeps_its_meaning_and_blocks_no_other_change(lab):
    lab.apply(PROOF, spec="findings: {acknowledge: [count-of-condition]}")
    result = lab.store.apply(lab.write(view=f"features=dict(y={PROOF}, z=count())"))
    assert [(each["code"], each["severity"]) for each in result["findings"]] == [
        ("count-of-condition", "warning")
    ]
    with pytest.raises(FindingError, match="v: z also counts"):
        lab.apply(view=f"features=dict(y={PROOF}, z={PROOF})")


def test_only_the_type_of_a_column_makes_its_unit_a_proof(lab):
    feature, source = "count().where(col('x') < days(7))", "schema=None"
    lab.apply(source=source).store.plan(lab.write(feature, source=source))
    with pytest.raises(FindingError, match="unit-mismatch"):
        lab.load(row(t=datetime(2025, 1, 1, tzinfo=UTC))).apply(feature, source=source)


def test_a_join_and_a_set_leave_nothing_behind(lab, tondo):
    lab.apply(WINDOW, spec="findings: {error: [empty-features]}").load(row())
    spine, out = lab.file("spine.csv", f"k,t\nnobody,{day(2)}\n"), lab.file("out/a.csv", "before")
    options = "--features", "svc", "--spine", spine, "--time", "t"
    assert "empty-features" in tondo("features", "join", *options, "--out", out).err
    assert [(each.name, each.read_text()) for each in out.parent.iterdir()] == [("a.csv", "before")]
    assert "empty-features" in tondo("sets", "create", *options).err
    assert tondo("sets", "list", "-o", "json").data == []


@pytest.mark.parametrize("is_scheduled", [False, True])
def test_a_materialization_keeps_the_online_values(lab, monkeypatch, is_scheduled):
    def online_sum():
        return lab.store.get("svc", {"k": "a"})["values"]

    feature = "sum(col('x')).where(col('s').is_in(['a', 'A']))"
    lab.apply(feature).load(row()).store.materialize("v")
    before = online_sum()
    lab.load(row(2, x=1000.0)).apply(feature, spec="findings: {error: [all]}")
    monkeypatch.setattr(entry_point, "is_background", is_scheduled)
    with pytest.raises(FindingError, match="unmatched-constant") as caught:
        lab.store.materialize("v")
    assert ("'a'" in str(caught.value)) != is_scheduled  # logs are not erased
    assert online_sum() == before
    lab.apply(feature).store.materialize("v")
    assert online_sum() != before


@pytest.mark.parametrize("unlabelled", ["null", "drop"])
def test_a_label_from_a_column_counts_only_once_it_is_complete(lab, tondo, unlabelled):
    lab.apply().load(*(row(n, x=float(n)) for n in range(1, 11)))
    spine = lab.file("spine.csv", "k,t\n" + "".join(f"a,{day(n)}\n" for n in range(1, 11)))
    options = (
        "--features",
        "svc",
        "--spine",
        spine,
        "--time",
        "t",
        "--label",
        "events:x",
        "--within",
        "3d",
    )
    options += "--unlabelled", unlabelled
    assert tondo("features", "join", *options, "--out", out := lab.folder / "a.parquet").code == 0
    immature = [None] * 3 * (unlabelled == "null")
    assert pq.read_table(out)["label"].to_pylist() == [*range(1, 8), *immature]
    created = tondo("sets", "create", *options, "-o", "json").data
    assert created["rows"] == 7
