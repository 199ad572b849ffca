"""A model's whole definition is planned and applied, and automation trains what was applied."""

from __future__ import annotations

import random
import shutil
import subprocess
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pytest

import tondo as python_api
from tests.conftest import Tondo
from tests.support.loopback import on_port
from tests.support.training.learnable_flights import START
from tests.unit.conftest import create_table, times
from tondo.app.api.application import build_app
from tondo.app.catalog.changes import Put
from tondo.app.installation.compose import Platform, open_platform
from tondo.app.models.runs.service.model_files import (
    applied_model_file,
    load_model_and_code,
    project_upload_dir,
)
from tondo.app.models.runs.service.request import RunRequest
from tondo.app.models.runs.service.training import run_in_process
from tondo.app.projects.apply.service.loading.paths import load_model
from tondo.app.projects.apply.service.sending import extract_project, pack_project
from tondo.features import Conflict, TondoError
from tondo.features.durations import MINUTE, days
from tondo.training import CanvasModel, RollingSplit, Spine
from tondo.training.definition.description import ModelDescriber

pytestmark = pytest.mark.usefixtures("no_plots")

FAMILY, MODEL_FILE = "shop.fraud", "models/fraud/model.py"
FILES = {
    "definitions.py": """
from datetime import datetime
from tondo.features import FeatureService, RequestView, Source, col

schema = {"price": float, "fraud": bool, "large": bool, "asked_at": datetime}
asked = Source("asked", table="lake.asked", event_time="asked_at", schema=schema)
basket = RequestView("basket", request={"price": float}, features={"price": col("price")})
fraud = FeatureService("fraud", [basket])
UNUSED = 1
""",
    MODEL_FILE: '''
"""Finds fraud."""
from definitions import asked
from helpers.fit import train
from tondo.features import hours, ref
from tondo.training import CanvasModel, Gates, RollingSplit, Spine

MODEL = CanvasModel(  # a comment
    family="shop.fraud",
    service="fraud",
    spine=Spine(asked, label="fraud"),
    split=RollingSplit(train=hours(10), validate=hours(3), test=hours(3)),
    columns={"price": ref("basket:price"), "half": ref("basket:price") / 2},
    parameters={"max_depth": 2},
    gates=Gates(max_loss=0.01),
    rounds=3,
    train=train,
)
''',
    "helpers/__init__.py": "",
    "helpers/fit.py": """
from pathlib import Path
from tondo.training import steps

LIMIT = 10

def unused():
    return 1

def train(context, dataset):  # a remark
    assert int((Path(__file__).parents[1] / "data" / "limit.txt").read_text()) < LIMIT
    return steps.train(context, dataset)
""",
    "data/limit.txt": "5",
    "data/asked.csv": "price\n1\n",
    "credentials.json": "{}",
    ".env": "SECRET=1",
    "README.md": "A shop.",
}
EDITS = [
    (MODEL_FILE, 'label="fraud"', 'label="large"', "spine.label: fraud -> large"),
    (MODEL_FILE, "max_loss=0.01", "max_loss=1e9", "gates.max_loss: 0.01 -> 1e9"),
    (MODEL_FILE, '"max_depth": 2', '"max_depth": 5', "parameters.max_depth: 2 -> 5"),
    (MODEL_FILE, "train=hours(10)", "train=hours(9)", "split.train: 10h -> 9h"),
    (MODEL_FILE, "rounds=3,", "rounds=3, segments=('large',),", "segments: (not set) -> [large]"),
    ("helpers/fit.py", "LIMIT = 10", "LIMIT = 11", "helpers/fit.py changed"),
    ("data/limit.txt", "5", "6", "data/limit.txt changed"),
    (MODEL_FILE, "a comment", "another comment", None),
    (MODEL_FILE, "Finds fraud", "Detects fraud", None),
    ("helpers/fit.py", "a remark", "no remark", None),
    ("helpers/fit.py", "return 1", "return 2", None),
    ("definitions.py", "UNUSED = 1", "UNUSED = 2", None),
    ("data/asked.csv", "1", "2", None),
    ("README.md", "shop", "store", None),
]
"""A file, its old and new text, and the line that a plan must have for it."""
DEFAULTS = {
    "spine": {"table": "lake.t", "time": "at", "label": "y"},
    "split": {"train": "1d", "validate": "1d", "test": "1d"},
    "rounds": 300,
    "early_stopping": 20,
    "report_every": 25,
    "seed": 0,
    "metric": "auc",
    "gates": {"max_loss": 0.0, "max_logloss_rise": 0.2},
    "resources": {"workers": 1, "cpus": 1, "gpus": 0, "memory": 0},
    "framework": "xgboost",
    "quantiles": [0.1, 0.5, 0.9],
    "refit": False,
    "map_keys": 0,
}
HELD = "the next version cannot be compared with the champion, and will be held"


def edit(project: Path, name: str, old: str, new: str) -> None:
    """Replaces a text that the file has."""
    text = (project / name).read_text()
    assert old in text
    (project / name).write_text(text.replace(old, new))


def commit(project: Path) -> str:
    """Commits all files, and returns the commit."""
    git = ["git", "-C", str(project), "-c", "user.name=a", "-c", "user.email=a@b"]
    for command in (["init", "-q"], ["add", "."], ["commit", "-qm", "x", "--allow-empty"]):
        subprocess.run([*git, *command], check=True, capture_output=True)
    return subprocess.check_output([*git, "rev-parse", "HEAD"], text=True).strip()


def family_change(plan: Any) -> Any:
    """The plan's entry for the model."""
    return next(each for each in plan["changes"] if each["name"] == FAMILY)


def run_schedule(platform: Platform) -> Any:
    """Trains as a schedule's job does, and returns the version."""
    request = RunRequest(FAMILY, {}, by="Schedule/nightly")
    number = run_in_process(platform, request, lambda *_: None)["version"]
    with platform.gallery() as gallery:
        return gallery.get(FAMILY, number)


@pytest.fixture
def platform() -> Platform:
    """An installation with the model's rows."""
    installation, price = open_platform(), np.random.default_rng(0).uniform(0, 20, 1_000)
    rows = {"price": price, "fraud": price > 12, "large": price > 5}
    asked_at = times(START + MINUTE * np.arange(1_000))
    create_table(installation.lake(), "lake.asked", pa.table({**rows, "asked_at": asked_at}))
    return installation


@pytest.fixture
def project(shop: Path) -> Path:
    """A project whose model has a step, which reads a data file."""
    for name, text in FILES.items():
        (shop / name).parent.mkdir(exist_ok=True)
        (shop / name).write_text(text)
    return shop


@pytest.fixture
def connect(platform: Platform, project: Path) -> Iterator[Any]:
    """Connects over HTTP with a role in the project, to which an operator has given its table."""
    with on_port(build_app(platform)) as port:
        key = platform.keys().create("operator", role="operator")
        operator = python_api.connect(f"http://127.0.0.1:{port}", key)
        operator.apply(project / "project.yaml", project / "definitions.py")
        yield lambda role: python_api.connect(
            f"http://127.0.0.1:{port}", platform.keys().create(role, role=role, projects=["shop"])
        )


@pytest.mark.thorough
def test_a_plan_lists_exactly_the_edits_that_matter(connect: Any, project: Path) -> None:
    """Each copy is at another path and commit, and a viewer may plan it."""
    commit(project)
    connect("owner").apply(project)
    viewer, rng = connect("viewer"), random.Random(0)
    harmless = [each for each in EDITS if each[3] is None]
    for number, edits in enumerate(
        [[], harmless, EDITS, *(rng.sample(EDITS, 4) for _ in range(8))]
    ):
        copy = Path(shutil.copytree(project, project.parent / str(number)))
        for name, old, new, _ in edits:
            edit(copy, name, old, new)
        commit(copy)
        expected = {each[3] for each in edits if each[3]} | ({HELD} if EDITS[0] in edits else set())
        change = family_change(viewer.plan(copy))
        assert set(change["consequences"]) == expected
        assert change["action"] == ("meaning" if expected else "unchanged")


def test_a_diff_has_fields_and_source(tondo: Tondo, project: Path) -> None:
    """But not the lines of a module that the steps do not use."""
    assert tondo("apply", project, "--yes").code == 0
    for each in EDITS:
        edit(project, *each[:3])
    ran = tondo("diff", project)
    assert ran.code == 1
    for line in ("gates.max_loss: 0.01 -> 1e9", "helpers/fit.py changed", "+LIMIT = 11"):
        assert line in ran.out
    assert "UNUSED" not in ran.out


def test_only_what_the_model_needs_is_stored(platform: Platform, project: Path) -> None:
    """The copy describes the model as the family does."""
    python_api.open().apply(project)
    file = applied_model_file(platform, FAMILY)
    root = file.parents[2]
    stored = {path.relative_to(root).as_posix() for path in root.rglob("*") if path.is_file()}
    needed = {"definitions.py", MODEL_FILE, "helpers/__init__.py", "helpers/fit.py"}
    assert stored == {*needed, "data/limit.txt", "project.yaml", ".tondo-checkout.json"}
    spec = python_api.open().resource("ModelFamily", FAMILY)["spec"]
    assert load_model_and_code(platform, file)[1].described == spec["definition"]


@pytest.mark.thorough
def test_a_schedule_trains_what_was_applied_from_elsewhere(
    platform: Platform, connect: Any, project: Path
) -> None:
    """Not the folder that was once applied here. A rebuild and an undo need no folder either."""
    store, owner = python_api.open(), connect("owner")
    store.apply(project)
    checkout = Path(shutil.copytree(project, project.parent / "ci"))
    edit(checkout, *EDITS[2][:3])
    head = commit(checkout)
    owner.apply(checkout)
    shutil.rmtree(checkout)
    edit(project, MODEL_FILE, '"max_depth": 2', '"max_depth": 7')
    store.train(FAMILY, project=project, local=True)
    version = run_schedule(platform)
    assert version.lineage.parameters["max_depth"] == 5
    assert (version.lineage.commit, version.lineage.dirty) == (head, False)
    assert (
        version.inputs["described"] == owner.resource("ModelFamily", FAMILY)["spec"]["definition"]
    )
    shutil.rmtree(project)
    owner.undo("ModelFamily", FAMILY)
    assert run_schedule(platform).lineage.parameters["max_depth"] == 2
    shutil.rmtree(platform.home.artifacts)
    rebuilt = store.rebuild(version.name)
    assert (rebuilt["digest"], rebuilt["restored"]) == (version.digest, True)


@pytest.mark.thorough
def test_a_manual_run_trains_the_files_and_says_so(platform: Platform, project: Path) -> None:
    """A schedule's run has no such warning."""
    store = python_api.open()
    store.apply(project)
    edit(project, *EDITS[2][:3])
    run = store.train(FAMILY, local=True)
    (finding,) = (each for each in run["findings"] if each["code"] == "unapplied-features")
    assert "parameters.max_depth: 2 -> 5" in finding["message"]
    assert store.model(f"{FAMILY}:1")["lineage"]["parameters"]["max_depth"] == 5
    result = run_in_process(platform, RunRequest(FAMILY, {}, applied=True), lambda *_: None)
    assert "unapplied-features" not in {each["code"] for each in result.get("findings", ())}


def test_a_developer_cannot_replace_stored_code(
    platform: Platform, connect: Any, project: Path
) -> None:
    """Edits that leave the model as it is need no permission, and send nothing."""
    connect("owner").apply(project)
    developer, files = connect("developer"), sorted(platform.home.code.rglob("*"))
    edit(project, "definitions.py", "UNUSED = 1", "UNUSED = 2")
    edit(project, "definitions.py", "[basket])", "[basket], description='Fraud.')")
    assert family_change(developer.apply(project))["action"] == "unchanged"
    edit(project, *EDITS[2][:3])
    with pytest.raises(TondoError, match="needs the owner role in project shop to upload code"):
        developer.apply(project)
    assert sorted(platform.home.code.rglob("*")) == files
    assert load_model(applied_model_file(platform, FAMILY)).parameters == {"max_depth": 2}


def test_a_family_without_stored_code_never_trains_another_definition(
    platform: Platform, connect: Any, project: Path
) -> None:
    """Its schedule uses the applied folder, as in 1.0, but only while that has the definition."""
    store, developer = python_api.open(), connect("developer")
    store.apply(project)
    with platform.catalog() as catalog:
        family = catalog.get("ModelFamily", FAMILY).resource
    spec = {name: family.spec[name] for name in family.spec.keys() - {"definition", "code"}}
    store._apply({"resources": [replace(family, spec=spec)]})
    assert applied_model_file(platform, FAMILY) == project / MODEL_FILE
    checkout = Path(shutil.copytree(project, project.parent / "ci"))
    edit(checkout, *EDITS[2][:3])
    assert "its code is not stored" in family_change(developer.apply(checkout))["consequences"][0]
    with pytest.raises(Conflict, match=r"parameters\.max_depth: 5 -> 2"):
        run_schedule(platform)


def test_a_value_from_the_environment_is_not_trained_unseen(
    platform: Platform, project: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The job's environment is not that of the apply."""
    depth = '"max_depth": int(os.environ.get("DEPTH", 2))'
    edit(project, MODEL_FILE, '"max_depth": 2', depth)
    edit(project, MODEL_FILE, "from definitions", "import os\nfrom definitions")
    monkeypatch.setenv("DEPTH", "5")
    python_api.open().apply(project)
    monkeypatch.delenv("DEPTH")
    with pytest.raises(Conflict, match=r"parameters\.max_depth: 5 -> 2"):
        run_schedule(platform)


def test_times_from_the_clock_are_applied_as_code(project: Path) -> None:
    """They differ in every plan, but the code that computes them does not."""
    edit(project, MODEL_FILE, "test=hours(3)", "test=hours(3), until=datetime.now(UTC) - LAG")
    edit(
        project,
        MODEL_FILE,
        'label="fraud"',
        'label="fraud", where=col("asked_at") < datetime.now(UTC)',
    )
    edit(project, MODEL_FILE, "import hours", "import col, hours")
    imports = "from datetime import UTC, datetime, timedelta\nLAG = timedelta(1)\nfrom definitions"
    edit(project, MODEL_FILE, "from definitions", imports)
    store = python_api.open()
    store.apply(project)
    assert family_change(store.plan(project))["action"] == "unchanged"
    edit(project, MODEL_FILE, "timedelta(1)", "timedelta(2)")
    assert family_change(store.plan(project))["consequences"] == [f"{MODEL_FILE} changed"]


def test_a_model_that_needs_files_outside_its_project_is_refused(project: Path) -> None:
    """Otherwise only its schedule would fail."""
    (project.parent / "depth.txt").write_text("4")
    depth = '"max_depth": int((Path(__file__).parents[3] / "depth.txt").read_text())'
    edit(project, MODEL_FILE, '"max_depth": 2', depth)
    edit(project, MODEL_FILE, "from definitions", "from pathlib import Path\nfrom definitions")
    with pytest.raises(TondoError, match=r"cannot be stored .*depth\.txt"):
        python_api.open().plan(project)


@pytest.mark.parametrize(
    ("old", "new", "name"),
    [
        ('label="fraud"', 'label="frod"', "frod"),
        ('"basket:price") /', '"basket:prize") /', "prize"),
    ],
)
def test_an_unknown_label_or_feature_is_refused(
    project: Path, old: str, new: str, name: str
) -> None:
    """No version could be trained."""
    edit(project, MODEL_FILE, old, new)
    with pytest.raises(TondoError, match=name):
        python_api.open().plan(project)


@pytest.mark.thorough
def test_a_model_object_is_stored_by_apply_and_not_by_a_draft(
    platform: Platform, project: Path
) -> None:
    """A notebook's model can have a schedule."""
    edit(project, MODEL_FILE, "    train=train,\n", "")
    store, model = python_api.open(), load_model(project / MODEL_FILE)
    store.apply(project / "definitions.py")
    store.train(model, local=True)
    assert {"definition", "code"}.isdisjoint(store.resource("ModelFamily", FAMILY)["spec"])
    store.apply(model)
    assert family_change(store.plan(model))["action"] == "unchanged"
    store.train(model.with_settings({"max_depth": 4}), local=True)
    assert run_schedule(platform).lineage.parameters["max_depth"] == 2
    assert store.train(FAMILY)["parameters"]["max_depth"] == 2


@pytest.mark.parametrize(("name", "is_dirty"), [("README.md", False), ("helpers/fit.py", True)])
def test_an_upload_has_its_commit(
    platform: Platform, project: Path, tmp_path: Path, name: str, is_dirty: bool
) -> None:
    """It is dirty only if one of the model's files is. The project is a folder of a repository."""
    repository = tmp_path / "repository"
    folder = Path(shutil.copytree(project, repository / "shop"))
    head = commit(repository)
    (folder / name).write_text(f"{FILES[name]}\n")
    with pack_project(folder) as archive:
        extract_project(archive, tmp_path / "upload", "shop")
    for each in (folder, tmp_path / "upload"):
        code = load_model_and_code(platform, each / MODEL_FILE)[1]
        assert (code.commit, code.dirty) == (head, is_dirty)


def test_an_erasure_names_a_stored_data_file(
    platform: Platform, tondo: Tondo, project: Path
) -> None:
    """Also one that only an earlier generation has. The copy in the cache is removed."""
    view = 'card = Entity("card", key="card")\nseen = FeatureView("seen", entity=card, '
    view += 'source=asked, features={"n": count()})'
    edit(project, "definitions.py", "UNUSED = 1", view)
    edit(project, "definitions.py", "lake.asked", "lake.cards")
    edit(project, "definitions.py", "schema = {", 'schema = {"card": str, ')
    edit(project, "definitions.py", "Source, col", "Entity, FeatureView, Source, col, count")
    edit(project, "helpers/fit.py", "limit.txt", "cards.csv")
    (project / "data" / "cards.csv").write_text("card\nc7\nc8\n")
    assert tondo("apply", project, "--yes").code == 0
    copy = applied_model_file(platform, FAMILY).parents[2] / "data" / "cards.csv"
    assert copy.exists()
    (project / "data" / "cards.csv").write_text("card\nc8\n")
    assert tondo("apply", project, "--yes").code == 0
    erase = ("features", "erase", "card", "--key", "card=c7", "--yes", "-o", "json")
    (line,) = tondo(*erase).data["left"]
    stored_file = Path(line.partition(" was uploaded")[0])
    assert stored_file.read_text() == "card\nc7\nc8\n"
    assert not copy.exists()
    stored_file.unlink()
    assert tondo(*erase).code == 0


def test_a_lost_bundle_is_restored(platform: Platform, connect: Any, project: Path) -> None:
    """By applying the same files again, here or from elsewhere."""
    owner = connect("owner")
    owner.apply(project)
    shutil.rmtree(platform.home.code)
    owner.apply(project)
    assert len(platform.code_store().digests()) == len([*platform.home.code.glob("staged/*")]) == 1
    shutil.rmtree(platform.home.code)
    python_api.open().apply(project)
    assert len(platform.code_store().digests()) == 1


def test_a_new_field_of_models_is_empty_by_default(project: Path) -> None:
    """Otherwise every applied model would differ from its own code after an upgrade."""
    spine, split = Spine("lake.t", time="at", label="y"), RollingSplit(*[days(1)] * 3)
    assert ModelDescriber(project).describe(CanvasModel("a.b", "s", spine, split)) == DEFAULTS


def test_a_metric_and_its_function_are_part_of_the_definition(project: Path) -> None:
    """As are row weights."""
    metric = "def cost(label, prediction):\n    return abs(label - prediction) * 2\n\nMODEL = "
    edit(project, MODEL_FILE, "MODEL = ", f"from tondo.training import Metric\n{metric}")
    edit(
        project,
        MODEL_FILE,
        "rounds=3,",
        'rounds=3, metric=Metric("cost", per_row=cost, better="lower"),',
    )
    store = python_api.open()
    store.apply(project)
    edit(project, MODEL_FILE, "* 2\n", "* 3\n")
    edit(project, MODEL_FILE, 'label="fraud"', 'label="fraud", weight="price"')
    changes = family_change(store.plan(project))["consequences"]
    assert changes == ["spine.weight: (not set) -> price", f"{MODEL_FILE} changed"]


@pytest.mark.thorough
def test_a_schedule_trains_the_applied_code_after_a_restore(
    tondo: Tondo, platform: Platform, project: Path, tmp_path_factory: pytest.TempPathFactory
) -> None:
    """Neither the home nor the project's files are left."""
    backups = tmp_path_factory.mktemp("backups")
    python_api.open().apply(project)
    version = run_schedule(platform)
    assert tondo("backup", backups).code == 0
    for folder in (platform.home.root, *(project / name for name in ("models", "helpers", "data"))):
        shutil.rmtree(folder)
    assert tondo("restore", backups, "--yes").code == 0
    restored = open_platform()
    assert restored.code_store().has(version.inputs["bundle"])
    assert run_schedule(restored).inputs["described"] == version.inputs["described"]


@pytest.mark.thorough
def test_a_schedule_finds_its_model_in_an_upload_of_1_0(platform: Platform, project: Path) -> None:
    """Such a family has no code and no origin. Neither its folder nor its text has its name."""
    store = python_api.open()
    store.apply(project)
    upload = project_upload_dir(platform.home, run_schedule(platform).lineage.run_id)
    for name, text in FILES.items():
        file = upload / name.replace("models/fraud", "models/z")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text.replace('"shop.fraud"', '"shop." + "fraud"').replace("s=3,", "s=4,"))
    (upload / "models/a").mkdir()
    (upload / "models/a/model.py").write_text(FILES[MODEL_FILE].replace("shop.fraud", "shop.a"))
    with platform.catalog_writer("a test") as catalog:
        stored = catalog.get("ModelFamily", FAMILY)
        spec = {k: v for k, v in stored.resource.spec.items() if k not in ("definition", "code")}
        catalog.write([Put(replace(stored.resource, spec=spec, origin=""), stored.version)])
    assert run_schedule(platform).lineage.parameters["rounds"] == 4
