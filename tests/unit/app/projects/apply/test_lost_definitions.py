"""A plan warns when another file or a dict hides a definition, or a unit is converted twice."""

import pytest

import tondo
import tondo.features as f
from tests.support.findings.texts import finding_texts
from tondo.features.errors import DefinitionError

HEAD = """
from dataclasses import replace
from datetime import datetime
from tondo.features import *

e = Entity("e", key="k")
s = Source("s", table="lake.s", event_time="at", schema={"k": str, "at": datetime})
age = query_time() - ref("seen")
B = {"n": count().over(days(1))}
C = {"n": count().over(days(7))}
D = {"seen": last(col("at"))}
"""


def view(features):
    """The code of a view."""
    return f'v = FeatureView("v", entity=e, source=s, features={features})\n'


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("features", "second_file", "expected"),
    [
        ("B", HEAD + view("B"), None),
        ("B", HEAD + view("C"), "FeatureView/v is not applied. Another file has a conflicting"),
        ("B", 'from definitions import *\nw = replace(v, name="w")', "copy is not applied"),
        ("{**B, **D}", "", None),
        ("{**B, **C}", "", "the key 'n' is defined again"),
        ("D | B | C", "", "the key 'n' is defined again"),
        ('{f"n_{d}": count().over(days(d)) for d in (1, 7)}', "", None),
        ('{"n": count().over(days(d)) for d in (1, 7)}', "", "does not depend on d"),
        ('D | {"x": age / days(1)}', "", None),
        ('D | {"x": age / hours(1) / days(1)}', "", "converts its unit twice"),
        ('D | {"x": age / days(1) < int(days(7))}', "", "looks like microseconds"),
    ],
)
@pytest.mark.usefixtures("reported")
def test_plan_warns(tmp_path, features, second_file, expected):
    """Each mistake stands next to the form that was meant."""
    (project := tmp_path / "shop").mkdir()
    (project / "project.yaml").write_text(
        "{apiVersion: tondo/v1, kind: Project, metadata: {name: shop}}"
    )
    (project / "definitions.py").write_text(HEAD + view(features))
    (project / "more.py").write_text(second_file)
    warnings = finding_texts(tondo.open(tmp_path / "home").plan(project))
    assert expected in str(warnings) if expected else not warnings


def test_an_offset_is_not_corrected_to_utc():
    """That would be two hours off."""
    with pytest.raises(DefinitionError, match="Etc/GMT-2"):
        f.col("at").in_zone("UTC+2")
