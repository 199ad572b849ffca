"""Projects are loaded by path, and what is wrong in them is told with its file and line."""

from __future__ import annotations

import json
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.support.findings.texts import finding_texts
from tondo.app.errors import BadInput, DefinitionError, NotFound
from tondo.app.projects.apply.service.loading.paths import (
    check_against_tables,
    find_model,
    load_library,
    load_model,
    load_path,
)
from tondo.features.values.dtypes import DType


def test_a_directory_is_a_whole_project(shop: Path) -> None:
    """Every resource is found, belongs to the project and knows its file."""
    loaded = load_path(shop)
    assert (loaded.project, loaded.whole) == ("shop", True)
    assert {r.address for r in loaded.resources} == {
        "Project/shop",
        "Deployment/fraud",
        "Entity/card",
        "Source/payments",
        "FeatureView/spending",
        "FeatureService/fraud",
        "ModelFamily/shop.fraud",
    }
    assert {r.project for r in loaded.resources} == {"shop"}
    assert all(Path(r.origin).is_relative_to(shop) for r in loaded.resources)


def test_a_file_is_a_part_of_its_project(shop: Path) -> None:
    """A file alone is not whole, but still belongs to the project around it."""
    loaded = load_path(shop / "definitions.py")
    assert not loaded.whole
    assert {r.project for r in loaded.resources} == {"shop"}
    assert len(load_path(shop / "deployment.yaml").resources) == 1


def test_the_case_of_a_name_does_not_matter(shop: Path) -> None:
    """``deployment.YAML`` and ``Definitions.PY`` are read as any other file of the project."""
    before = {resource.address for resource in load_path(shop).resources}
    for file, name in (
        ("deployment.yaml", "deployment.YAML"),
        ("project.yaml", "Project.Yml"),
        ("definitions.py", "Definitions.PY"),
        ("models/fraud/model.py", "models/fraud/Model.py"),
    ):
        (shop / file).rename(shop / name)
    assert {resource.address for resource in load_path(shop).resources} == before
    for name in ("deployment.YAML", "Definitions.PY"):
        assert {resource.project for resource in load_path(shop / name).resources} == {"shop"}
    assert load_library(shop).services()


def test_a_directory_without_a_name_is_named_after_itself(shop: Path) -> None:
    """Without project.yaml the project is called like its folder."""
    (shop / "project.yaml").unlink()
    assert load_path(shop).project == "shop"


def test_loading_leaves_nothing_behind(shop: Path) -> None:
    """A project's neighbours can be imported while it loads; no path, module or cache stays."""
    (shop / "rates.py").write_text("LIMIT = 3\n")
    text = (shop / "definitions.py").read_text()
    (shop / "definitions.py").write_text(f"import rates\nassert rates.LIMIT == 3\n{text}")
    path = list(sys.path)
    load_path(shop)
    assert sys.path == path
    assert "rates" not in sys.modules
    assert not list(shop.rglob("__pycache__"))


def test_two_projects_with_modules_of_one_name_do_not_meet(shop: Path, tmp_path: Path) -> None:
    """Each project gets its own neighbour, whichever was loaded first."""
    other = tmp_path / "other"
    other.mkdir()
    for folder, name in ((shop, "card"), (other, "bank")):
        (folder / "names.py").write_text(f"NAME = {name!r}\n")
        code = "import tondo.features as f\nfrom names import NAME\nx = f.Entity(NAME, key='k')\n"
        (folder / "definitions.py").write_text(code)
    (shop / "models/fraud/model.py").unlink()
    for folder, name in ((shop, "card"), (other, "bank"), (shop, "card")):
        assert f"Entity/{name}" in {r.address for r in load_path(folder).resources}


@pytest.mark.parametrize(
    ("code", "said"),
    [
        ("x = 1 / 0", ":1: ZeroDivisionError"),
        ("\n\nimport no_such_module", ":3: ModuleNotFoundError"),
        ("def f(", "was never closed"),
        ("raise SystemExit(3)", ":1: SystemExit"),
        ("from tondo.features import Entity\nEntity('a__b', key='k')", ":2: 'a__b' is not a valid"),
        ("from tondo.features import col\ncol('x').yeer()", "has no method 'yeer'"),
        (
            "from tondo.features import FeatureService\ns = FeatureService('s', ['w:*'])",
            "view 'w' not found",
        ),
        ("\x00", "null bytes"),
    ],
)
def test_what_a_project_raises_is_told_with_its_line(shop: Path, code: str, said: str) -> None:
    """Whatever the project's Python does, the error names its file, its line and the reason."""
    file = shop / "definitions.py"
    file.write_text(code)
    with pytest.raises(DefinitionError) as caught:
        load_path(shop)
    assert said in caught.value.what
    assert str(file) in caught.value.what


@pytest.mark.parametrize(
    ("code", "hint"),
    [
        ("from tondo.features import mean\nmean()", "For example: mean(col('x'))."),
        ("from tondo.features import first\nfirst()", "For example: first(col('x'), k=3)."),
        ("from tondo.features import col\ncol('x').is_in()", "For example: n.is_in([5, 7])."),
        (
            "from tondo.features import Entity\nEntity('x', kye='k')",
            "Entity() takes name; optionally",
        ),
        ("def mean(x):\n    return x\nmean()", "Fix the error on this line"),
        ("'a' + 1", "Fix the error on this line"),
    ],
)
def test_a_wrong_call_is_told_the_arguments(shop: Path, code: str, hint: str) -> None:
    """The hint names the arguments of a function of Tondo's, never for one of the project's own."""
    (shop / "definitions.py").write_text(code)
    with pytest.raises(DefinitionError) as caught:
        load_path(shop)
    assert caught.value.hint.startswith(hint)


@pytest.mark.parametrize(
    ("code", "said"),
    [
        ('x = FeatureService("x", ["spendin:*"])', "spendin"),
        ('x = FeatureService("x", ["spending:mean_3"])', "mean_3"),
        ('x = FeatureService("x", [spending], defaults={"spending:mean_3h": "a"})', "mean_3h"),
        ('x = Entity("card", key="number")', "two conflicting definitions"),
    ],
)
def test_what_does_not_fit_together_is_told_with_its_line(shop: Path, code: str, said: str) -> None:
    """What only shows when all definitions are there still names the line that is wrong."""
    file = shop / "definitions.py"
    line = file.read_text().count("\n") + 1
    with file.open("a") as opened:
        opened.write(f"{code}\n")
    with pytest.raises(DefinitionError, match=said) as caught:
        load_path(shop)
    assert caught.value.what.startswith(f"{file}:{line}: ")
    assert caught.value.hint


def test_views_are_held_against_the_tables_that_are_there(shop: Path) -> None:
    """A source without a schema has its table's: a column that it lacks is an error of the plan."""
    file = shop / "definitions.py"
    text = file.read_text()
    file.write_text(text.replace('schema={"card": str, "amount": float, "paid_at": "time"},', ""))
    resources = load_path(shop).resources
    columns: dict[str, DType] = {"card": "str", "sum": "float", "paid_at": "time"}
    with pytest.raises(DefinitionError, match=r"definitions\.py:\d+: .*amount"):
        check_against_tables(
            resources, lambda library: library.with_schemas({"payments": columns}), print
        )


def test_two_resources_of_one_address_are_told_apart(shop: Path) -> None:
    """Both places are named, in one file or in two, also for projects."""
    for file, line in (("deployment.yaml", 8), ("project.yaml", 8)):
        text = (shop / file).read_text()
        (shop / file).write_text(f"{text}---\n{text.replace('@champion', '3')}")
        with pytest.raises(BadInput, match=rf"{file}:3:12 and in .*{file}:{line}:12"):
            load_path(shop)
        (shop / file).write_text(text)
    text = (shop / "deployment.yaml").read_text()
    (shop / "second.yaml").write_text(text.replace("@champion", "3"))
    with pytest.raises(BadInput, match=r"deployment\.yaml:3:12 and in .*second\.yaml:3:12"):
        load_path(shop)


def test_an_unknown_reference_is_a_warning(tondo: Any, shop: Path) -> None:
    """With the line and the nearest name; a model may still be trained or imported."""
    file = shop / "deployment.yaml"
    file.write_text(file.read_text().replace("shop.fraud", "shop.frod"))
    for command in (["plan"], ["diff"], ["apply", "--yes"]):
        said = tondo(*command, shop).out
        assert f"{file}:4:8: Deployment/fraud references ModelFamily/shop.frod" in said
        assert "Did you mean shop.fraud?" in said


OWN_MODEL = """
from tondo.training import CanvasModel, RandomSplit, Spine

MODEL = CanvasModel(
    family="shop.fraud",
    service="fraud",
    spine=Spine(table="lake.payments", time="paid_at", label="amount"),
    split=RandomSplit(by="card", validate=0.2, test=0.2),
)
"""


@pytest.mark.parametrize("file", ["features/a.py", "training/__init__.py", "tests/__init__.py"])
def test_a_projects_own_packages_come_first(shop: Path, file: str) -> None:
    """A project's folders may have any name, and its models import them too."""
    name = file.partition("/")[0]
    (shop / name).mkdir()
    (shop / file).touch()
    (shop / name / "limits.py").write_text("LIMIT = 3\n")
    line = f"from {name}.limits import LIMIT\nassert LIMIT == 3\n"
    definitions = shop / "definitions.py"
    text = definitions.read_text()
    definitions.write_text(line + text)
    (shop / "models/fraud/model.py").write_text(line + OWN_MODEL)
    before = dict(sys.modules)
    load_path(shop)
    changed = {n for n, m in before.items() if sys.modules.get(n) is not m}
    assert not changed
    assert f"{name}.limits" not in sys.modules


def test_what_is_no_project_is_refused(tmp_path: Path) -> None:
    """Nothing there, an empty folder and a file of another kind each get their own error."""
    (tmp_path / "empty").mkdir()
    (tmp_path / "x.txt").touch()
    with pytest.raises(NotFound, match="does not exist"):
        load_path(tmp_path / "missing")
    with pytest.raises(NotFound, match="is not a project"):
        load_path(tmp_path / "empty")
    with pytest.raises(BadInput, match="not a Python or YAML file"):
        load_path(tmp_path / "x.txt")
    with pytest.raises(NotFound, match=r"no definitions\.py"):
        load_library(tmp_path / "empty")


def test_a_model_is_found_by_its_family(shop: Path, tmp_path: Path) -> None:
    """The first project that has the family is the one; an unknown family gets a hint."""
    file = find_model("shop.fraud", [shop])
    assert load_model(file).service == "fraud"
    with pytest.raises(NotFound) as caught:
        find_model("shop.frad", [shop])
    assert "shop.fraud" in caught.value.hint


def test_a_model_file_without_a_model_is_refused(shop: Path) -> None:
    """A model.py that makes no MODEL says what to write."""
    (shop / "models/fraud/model.py").write_text("x = 1\n")
    with pytest.raises(DefinitionError, match="does not define MODEL"):
        load_path(shop)


def test_two_projects_in_one_directory_are_refused(shop: Path) -> None:
    """A directory is one project."""
    text = (shop / "project.yaml").read_text()
    (shop / "second.yaml").write_text(text.replace("shop", "other"))
    with pytest.raises(BadInput, match="2 projects"):
        load_path(shop)


def test_text_that_yaml_forbids_is_told(shop: Path) -> None:
    """A control character, as editors sometimes leave one, is an error in the file."""
    (shop / "deployment.yaml").write_text(f"{(shop / 'deployment.yaml').read_text()}\x07")
    with pytest.raises(BadInput, match="is not valid YAML"):
        load_path(shop)


def test_many_unknown_names_are_counted(shop: Path, tondo: Any) -> None:
    """Five are told with their places, so that a large project is planned quickly."""
    text = (shop / "deployment.yaml").read_text()
    many = [text.replace("name: fraud", f"name: d{n}").replace("shop.fraud", "x") for n in range(9)]
    (shop / "deployment.yaml").write_text("---\n".join(many))
    warnings = finding_texts(json.loads(tondo("plan", shop, "-o", "json").out))
    assert warnings.pop(0).startswith("Deployment/d1 and 7 more will receive no requests")
    assert len(warnings) == 6
    assert warnings[-1] == "4 more resources have unresolved references"
