"""Whatever a project's files define is applied or named, and so are names that match nothing."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.conftest import Tondo
from tests.support.app.unapplied import MODEL, MONITOR, add, resource
from tests.support.findings.texts import finding_texts
from tests.unit.conftest import DEPLOYMENT
from tondo.app.errors import BadInput, DefinitionError
from tondo.app.projects.apply.service.loading.paths import load_paths

VIEW = 'FeatureView("extra", entity=card, source=payments, features={"n": count()})'
SECOND = f"""from tondo.features import FeatureView, count
from definitions import *
extra = {VIEW}
"""


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("name", "text", "named"),
    [
        ("habits.py", SECOND, "FeatureView/extra"),
        ("views/deep/habits.py", SECOND, "FeatureView/extra"),
        ("a.py", "from tondo.features import Entity as E\nx = E('extra', key='k')", "Entity/extra"),
        (
            "a.py",
            "import tondo.features as f\nx = [f.Entity(n, key=n) for n in 'ab']",
            "its Entity",
        ),
        ("definitions.py", VIEW, "FeatureView/extra"),
        ("definitions.py", "x = {'a': [Entity(n, key=n) for n in ['extra']]}", "Entity/extra"),
        ("definitions.py", "x = Entity('a', key='b')\nx = Entity('a', key='c')", "defined again"),
        ("definitions.py", MODEL.format("MODEL"), "ModelFamily/shop.other"),
        ("definitions.py", "features = {'n': count(), 'n': mean(col('amount'))}", "key 'n'"),
        ("model.py", MODEL.format("MODEL"), "ModelFamily/shop.other"),
        ("models/other.py", MODEL.format("MODEL"), "ModelFamily/shop.other"),
        ("models/a/b/model.py", MODEL.format("MODEL"), "ModelFamily/shop.other"),
        ("models/fraud/model.py", MODEL.format("SECOND"), "ModelFamily/shop.other"),
        ("models/fraud/model.py", "B = [flights_model(family='shop.b')]", "ModelFamily/shop.b"),
        ("notebook.py", f"%matplotlib inline\n{SECOND}", "not valid Python"),
        ("calendar.py", SECOND, "calendar is a standard library module"),
        ("definitions.py.txt", SECOND, "FeatureView/extra"),
        ("monitor.yaml.txt", MONITOR, "Monitor/extra"),
        ("monitor.ymal", MONITOR, "Monitor/extra"),
        ("monitor", MONITOR, "Monitor/extra"),
        ("deployment.yaml.txt", DEPLOYMENT, "Deployment/fraud"),
        ("deploy/Monitor.YAML", MONITOR, "Monitor/extra"),
        ("deploy/monitor.yml", MONITOR, "Monitor/extra"),
        ("models/fraud/monitor.yaml", MONITOR, "Monitor/extra"),
    ],
)
def test_what_is_not_applied_is_named(shop: Path, name: str, text: str, named: str) -> None:
    """One warning has the file and the name."""
    file = add(shop, name, text)
    (warning,) = load_paths([shop])[2]
    assert str(file) in str(warning)
    assert named in str(warning)


def test_scripts_are_neither_run_nor_reported(shop: Path) -> None:
    """Nor are tests, environments, other projects and other tools' YAML."""
    add(shop, "cleanup.py", "import tondo, pathlib\npathlib.Path(__file__).unlink()")
    add(shop, "draw.py", "from graphviz import Source\nSource('digraph {}')")
    add(shop, "README.md", MONITOR)
    add(shop, "deployment.yaml~", DEPLOYMENT)
    add(shop, "broken.py", "print 'old'")
    add(shop, "ci/build.yaml", "apiVersion: v1\nkind: Pod")
    for name in ("test_views.py", "env/lib/x.py", "other/x.py"):
        add(shop, name, SECOND)
    add(shop, "env/pyvenv.cfg", "")
    add(shop, "other/project.yml", "")
    assert load_paths([shop])[2] == []
    assert (shop / "cleanup.py").exists()


def test_the_hint_for_a_second_file_works(applied: Path, tondo: Tondo) -> None:
    """It is shown although nothing changes, and works although both files import each other."""
    add(applied, "habits.py", SECOND)
    assert "habits.py" in tondo("plan", applied).out
    assert "habits.py" in tondo("diff", applied).out
    hint = tondo("apply", applied, "--yes").out.splitlines()[0].rpartition(": ")[2]
    add(applied, "definitions.py", hint)
    out = tondo("apply", applied, "--yes").out
    assert "+ FeatureView/extra" in out
    assert "not applied" not in out


def test_a_single_file_is_applied_or_refused(applied: Path, tondo: Tondo) -> None:
    """A model's file creates its family; a file with nothing to apply is an error."""
    model = add(applied, "models/other/model.py", MODEL.format("MODEL"))
    assert "+ ModelFamily/shop.other" in tondo("apply", model, "--yes").out
    stray = tondo("apply", add(applied, "stray.py", MODEL.format("MODEL")), "--yes")
    assert stray.code != 0
    assert "models/NAME/model.py" in stray.err
    assert tondo("plan", add(applied, "empty.yaml", "# later")).code != 0


def chain(part: str) -> str:
    """A chain of two parts; ``part`` has further fields of the second."""
    parts = f"[{{name: quick, model: shop.fraud}}, {{name: slow, model: shop.fraud, {part}}}]"
    return resource("Chain", f"{{parts: {parts}}}")


EXPERIMENT = "{{model: {}, arms: [{{name: a}}, {{name: b}}], metrics: [{{name: m, {}}}]}}"


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("text", "warning"),
    [
        (chain("when: {quik: [0.4, 0.6]}"), "Did you mean quick?"),
        (chain("unless: {cart: [a]}"), "Did you mean card?"),
        (chain("reads: {score: quick}"), "no request field 'score'"),
        (resource("Rule", "{given: shop.fraud, when: version, labels: {a: b}}"), "labels a=b"),
        (
            resource("Rule", "{given: '*', when: version, only_if: family == 'shop.frod'}"),
            "is not a valid value",
        ),
        (resource("Rule", "{given: '*', when: version, only_if: metrics.acu > 0}"), "mean auc?"),
        (resource("Schedule", "{family: shop.fraud, upstream: [shop.frod]}"), "'shop.frod'"),
        (resource("Quota", "{given: shpo, views: 1}"), "matches no project"),
        (resource("Experiment", EXPERIMENT.format("frod", "table: a.b, column: c")), "'frod'"),
        (resource("Experiment", EXPERIMENT.format("f", "table: lake.pay, column: c")), "lake.pay'"),
        (
            resource("Experiment", EXPERIMENT.format("f", "table: lake.payments, column: amont")),
            "Did you mean amount?",
        ),
    ],
)
def test_names_that_match_nothing(shop: Path, tondo: Tondo, text: str, warning: str) -> None:
    """The plan has a warning with the place."""
    add(shop, "more.yaml", text)
    warnings = finding_texts(tondo("plan", shop, "-o", "json").data)
    assert any(warning in line and "more.yaml:" in line for line in warnings), warnings


@pytest.mark.parametrize(
    "condition", ["{card: [4711]}", "{quick: [0.6, 0.4]}", "{quick: [high]}", "{slow: [0, 1]}"]
)
def test_conditions_that_can_never_hold(shop: Path, tondo: Tondo, condition: str) -> None:
    """A chain with one is not applied."""
    add(shop, "more.yaml", chain(f"when: {condition}"))
    ran = tondo("apply", shop, "--yes")
    assert ran.code != 0
    assert "can never match" in ran.err


def test_a_correct_chain_has_no_warnings(shop: Path, tondo: Tondo) -> None:
    """Keys and earlier parts are known names."""
    add(shop, "more.yaml", chain("when: {card: [NO, 007], quick: [0.40, 0.60]}"))
    assert finding_texts(tondo("plan", shop, "-o", "json").data) == []


MAKE = (
    "from dataclasses import replace\nfrom tondo.features import Entity\n"
    "def make(name, key='k'):\n    entity = Entity(name, key=key)\n    return entity\n"
)


@pytest.mark.sampled
@pytest.mark.parametrize(
    "code",
    [
        "for n in ('lost', 'kept'):\n    x = make(n)",
        "x = make('lost')\nx = make('kept')",
        "x = make('lost')\nx = replace(x, name='kept')",
        "x = make('kept')\nfor n in ('lost', 'kept'):\n    y = replace(x, name=n)",
        "def setup():\n    make('lost')\nsetup()",
        "class Views:\n    x = make('lost')",
        "x = {len(n): make(n) for n in ('lost', 'kept')}",
        "x = {make('lost')}",
        "x = [[make('lost')]]",
        "x = make('lost')\ndel x",
        "for key in 'ab':\n    x = make('lost', key)",
        "lost = (make(n) for n in 'ab')",
        "lost = map(make, ['a', 'b'])",
    ],
)
def test_a_definition_that_is_created_and_dropped_is_named(shop: Path, code: str) -> None:
    """However the code creates it, and whether the project or only the file is loaded."""
    file = add(shop, "definitions.py", MAKE + code)
    for path in (shop, file):
        (warning,) = load_paths([path])[2]
        assert str(warning).startswith(str(file))
        assert "lost" in str(warning).removeprefix(str(file))
        assert "kept" not in str(warning).removeprefix(str(file))


@pytest.mark.sampled
@pytest.mark.parametrize(
    "code",
    [
        "_x = make('a')",
        "used = map(make, ['a', 'b'])\nx = list(used)",
        "x = [make(n) for n in 'ab']",
        "x = replace(make('template'), name='a')",
        "x = make('a')\nx = replace(x, key='other')",
        "x = make('a')\nx = make('a')",
        "x = replace(payments, schema=None).with_schema(payments.columns)",
        "import sys\nsys.path.append({library!r})\nfrom shared_entities import a\nsys.path.pop()",
    ],
)
def test_copies_and_other_libraries_are_not_reported(
    shop: Path, tmp_path_factory: pytest.TempPathFactory, code: str
) -> None:
    """Nor is anything that is applied."""
    library = tmp_path_factory.mktemp("library")
    add(library, "shared_entities.py", f"{MAKE}a, b = make('a'), make('b')")
    add(shop, "definitions.py", MAKE + code.format(library=str(library)))
    assert load_paths([shop])[2] == []


def test_a_private_name_in_a_second_file_is_named(shop: Path) -> None:
    """A star import leaves it out, and the hint works."""
    add(shop, "more.py", f"{MAKE}_x = make('lost')")
    add(shop, "definitions.py", "from more import *")
    (warning,) = load_paths([shop])[2]
    assert "Entity/lost" in str(warning)
    assert "import that variable" in str(warning)
    add(shop, "definitions.py", "from more import _x")
    assert load_paths([shop])[2] == []


def test_days_in_milliseconds_in_yaml_are_named(shop: Path) -> None:
    """The hint has the duration that was meant, in a warning and in an error."""
    file = add(shop, "rule.yaml", resource("Monitor", "{family: a.b, every: 2592000000}"))
    assert any("Write 30d if it is in milliseconds" in str(each) for each in load_paths([file])[2])
    file.write_text(resource("Monitor", "{family: a.b, every: 86400000}"))
    with pytest.raises(BadInput, match="Write 1d if it is in milliseconds"):
        load_paths([file])


@pytest.mark.parametrize(("value", "hint"), [("6m", "180d for months"), ("", "is blank")])
def test_the_fields_of_the_project_itself_are_checked(
    tmp_path: Path, value: str, hint: str
) -> None:
    """Also when its whole directory is loaded."""
    add(tmp_path, "project.yaml", resource("Project", f"\n  retention: {value}"))
    (warning,) = load_paths([tmp_path])[2]
    assert hint in str(warning)


def test_linked_folders_and_utf_16_are_searched(shop, tmp_path_factory):
    """A link back to the project adds nothing, and neither does very deep code."""
    shared = tmp_path_factory.mktemp("shared")
    add(shared, "monitor.yaml", MONITOR)
    (shop / "ops").symlink_to(shared)
    (shop / "loop").symlink_to(shop)
    (shop / "wide.py").write_text(SECOND, encoding="utf-16")
    add(shop, "generated.py", "import tondo\nx = " + "+".join("a" * 1_500))
    view, monitor = load_paths([shop])[2]
    assert "wide.py:3: FeatureView/extra" in str(view)
    assert "ops/monitor.yaml:2: Monitor/extra" in str(monitor)


@pytest.mark.parametrize("statement", ["from more import *", "from more import extra"])
def test_a_file_that_imports_the_definitions_shares_their_variables(shop, statement):
    """As with ``import definitions`` in Python."""
    add(shop, "more.py", f"{SECOND}NAMES.append('b')")
    services = "services = [FeatureService(name, [extra]) for name in NAMES]"
    add(shop, "definitions.py", f"NAMES = ['a']\n{statement}\n{services}")
    resources, _, warnings = load_paths([shop])
    assert {"FeatureService/a", "FeatureService/b"} <= {each.address for each in resources}
    assert not warnings


def test_a_circular_import_in_the_first_line_is_an_error(shop):
    """As with ``import definitions`` in Python."""
    add(shop, "more.py", SECOND)
    main = shop / "definitions.py"
    main.write_text(f"from more import *\n{main.read_text()}")
    with pytest.raises(DefinitionError, match=r"more\.py:\d: NameError"):
        load_paths([shop])


@pytest.mark.parametrize("field", ["time", "served"])
def test_a_spine_column_that_its_source_lacks_is_named(shop, field):
    """Otherwise only the next training would find it."""
    arguments = {"label": "amount", field: "amont"}
    model = MODEL.format("MODEL").replace('table="lake.t", label="y"', "payments, **arguments")
    add(shop, "models/a/model.py", f"from definitions import *\n{arguments = }\n{model}")
    (warning,) = load_paths([shop])[2]
    assert f"{field} references 'amont', which matches no declared column" in str(warning)


def test_an_unknown_baseline_is_named(shop):
    """With the nearest service."""
    model = MODEL.format("MODEL").replace("split=", "baselines=['frauds'], split=")
    add(shop, "models/a/model.py", model)
    (warning,) = load_paths([shop])[2]
    assert "baseline 'frauds'" in str(warning)
