"""An erasure follows rows into the copies that other projects made of them.

The reference knows nothing of lineage: each row has a marker, and all files are searched for it.
"""

from __future__ import annotations

import random
import secrets
from dataclasses import dataclass, replace
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tests.conftest import Tondo
from tests.support.app.batch_predictions import predict
from tests.support.app.erasure_teams import apply, source, view
from tests.support.app.erasure_world import NOON, held
from tests.support.training.made_packages import put
from tondo.app.catalog.resources import make
from tondo.app.catalog.row_origins import CREATOR_PREFIX, RowLineage, record_origin
from tondo.app.data.features.service.retrieval import JoinOptions, create_set
from tondo.app.installation.compose import Platform, open_platform
from tondo.app.models.runs.service.rows import RowSource
from tondo.features import Entity, FeatureService, RequestView, col, hours
from tondo.features.definitions.library import resolve
from tondo.features.offline.lake import source_table_spec
from tondo.features.offline.retrieval.labels import Label
from tondo.features.offline.training_set import load_training_set
from tondo.training import CanvasModel, Spine, TimeSplit
from tondo.training.caching.cache import StepCache
from tondo.training.gallery import ModelVersion

# It is too short for the erasure's own search of all files, so only lineage can find it.
KEY = "c7"
SCHEMA = {"card": str, "shop": int, "note": str, "y": int, "at": "time"}
ANNS, BOBS = source("anns", SCHEMA), source("bobs", SCHEMA)
CARD, BOB_CARD = Entity("card", key="card"), Entity("bob_card", key="card")
SHOP = Entity("shop", key="shop", type=int)
VIEWS = {"by_card": view("by_card", BOB_CARD, BOBS), "by_shop": view("by_shop", SHOP, BOBS)}
ERASE = ("features", "erase", "card", "--key", f"card={KEY}", "--yes", "-o", "json")
ACROSS = (*ERASE, "--across-projects")


def ignore(*_: object) -> None:
    """Takes reports of progress."""


@dataclass
class World:
    """Ann and bob each have a customer c7. Bob's definitions read only his own table."""

    platform: Platform
    folder: Path
    markers: dict[tuple[str, bool], list[str]]
    """The notes of the rows, by table and by whether they are c7's."""

    def train(self, service: str, table: str) -> Path:
        """Joins the rows of bob's model as a training does; returns the training set's folder."""
        model = CanvasModel(
            family=f"bob.{service}",
            service=service,
            spine=Spine(table, time="at", label="y"),
            split=TimeSplit(*((NOON + n, NOON + n + 20) for n in (0, 20, 40))),
            segments=("note",),
        )
        rows = RowSource(self.platform, model, self.folder, self.folder, None, ignore)
        with self.platform.gallery() as gallery:
            (frame,) = rows.build_frames(rows.resolve_plans(), None, gallery).values()
        return self.platform.home.training_sets / frame.record["id"]

    def label(self, service: str, table: str) -> Path:
        """Makes bob's training set for his own customers, with notes of a table as labels."""
        times = pa.array([NOON - hours(1)] * 2, pa.timestamp("us", "UTC"))
        spine = self.folder / "spine.parquet"
        pq.write_table(pa.table({"card": [KEY, "c1"], "shop": [1, 1], "t": times}), spine)
        label = Label(ANNS if table == ANNS.table else BOBS, "note", hours(1), ("card",))
        plan, options = (
            resolve(self.platform.library(), service),
            JoinOptions(spine, "t", label=label),
        )
        folder = Path(create_set(self.platform, plan, options, {}, ignore)["data"]).parent
        (folder / f"{CREATOR_PREFIX}bob").touch()
        return folder

    def predict(self, service: str, table: str, out: str = "") -> None:
        """Writes the predictions of bob's model for a table to another one."""
        version = self.version(service, f"{service}__n", list(range(20)))
        out, run = out or f"{table}_{service}", secrets.token_hex(4)
        predict(self.platform, version, table, out, run, "bob", time_column="at")

    def version(self, service: str, column: str, values: list[object]) -> ModelVersion:
        """A version of bob's model that has learned from one feature with these values."""
        plan, family = resolve(self.platform.library(), service), f"bob.{service}"
        frame = pa.table({column: values, "__label": [n % 2 for n in range(len(values))]})
        digest = put(self.platform.home.artifacts, plan, frame, column, family)
        return ModelVersion(family, digest, service, version=1)

    def left(self, table: str, is_c7: bool) -> dict[str, list[str]]:
        """The files that have each marker."""
        files = {
            marker: held(self.platform.home.root, marker) for marker in self.markers[table, is_c7]
        }
        return {marker: names for marker, names in files.items() if names}


@pytest.fixture
def world(tondo_home: Path, tmp_path: Path) -> World:
    """Both projects with their rows, and no copies yet."""
    made = World(open_platform(None), tmp_path, {})
    apply(made.platform, "ann", CARD, ANNS, view("tapping", CARD, ANNS))
    apply(made.platform, "bob", BOB_CARD, SHOP, BOBS, *VIEWS.values())
    for name, each in VIEWS.items():
        family = make("ModelFamily", f"bob.{name}", {"service": name})
        apply(made.platform, "bob", FeatureService(name, [each]), family)
    for events in (ANNS, BOBS):
        cards = [KEY if n < 2 else f"c{n % 3}" for n in range(60)]
        notes = [secrets.token_hex(8) for _ in cards]
        times = pa.array([NOON + n for n in range(60)], pa.timestamp("us", "UTC"))
        numbers = [n % 2 for n in range(60)]
        rows = pa.table({"card": cards, "shop": numbers, "note": notes, "y": numbers, "at": times})
        made.platform.lake().create(source_table_spec(events, buckets=1))
        made.platform.lake().append(events.table, rows)
        made.markers |= {(events.table, True): notes[:2], (events.table, False): notes[2:3]}
    return made


@pytest.mark.thorough
@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(n, marks=pytest.mark.thorough) for n in (1, 2, 3))]
)
def test_generated_copies_lose_exactly_the_rows_of_the_entity(
    world: World, tondo: Tondo, seed: int
) -> None:
    """Over the seeds, each way to copy is used with each of bob's entities and both tables."""
    ways = [world.train, world.label, world.predict]
    cases = [(way, service) for way in ways for service in VIEWS]
    random.Random(seed // 2).shuffle(cases)
    for way, service in cases[seed % 2 :: 2]:
        way(service, ANNS.table)
        way(service, BOBS.table)
    others = [(ANNS.table, False), (BOBS.table, True), (BOBS.table, False)]
    before = [world.left(*each) for each in others]
    copies = world.left(ANNS.table, True)
    assert any(
        not name.startswith("lake/lake/anns/") for names in copies.values() for name in names
    )
    assert tondo(*ERASE, "--dry-run").data["projects"] == ["ann", "bob"]
    assert (tondo(*ERASE).code, world.left(ANNS.table, True)) == (1, copies)
    ran = tondo(*ACROSS)
    assert (ran.code, ran.data["left"], world.left(ANNS.table, True)) == (0, [], {})
    after = [world.left(*each) for each in others]
    assert after[1:] == before[1:]
    assert list(map(_places, after[0].values())) == list(map(_places, before[0].values()))


def _places(files: list[str]) -> set[Path]:
    """The tables and training sets of files; rewritten files of the lake have new names."""
    return {Path(name).parent for name in files if name.endswith(".parquet")}


@pytest.mark.sampled
@pytest.mark.parametrize("service", VIEWS)
def test_a_training_set_on_the_table_of_another_project_is_affected(
    world: World, tondo: Tondo, service: str
) -> None:
    """With or without the key. Only that model loses its cached steps, and its entity is named."""
    copy = world.train(service, ANNS.table)
    other = next(name for name in VIEWS if name != service)
    own = world.train(other, BOBS.table)
    for name in VIEWS:
        StepCache(world.platform.home.steps).put(name, {"rows": 1}, f"bob.{name}")
    assert tondo(*ERASE, "--dry-run").data["trainingSets"] == [copy.name]
    ran = tondo(*ACROSS)
    assert (ran.code, ran.data["related"]) == (0, ["bob_card"] * (service == "by_card"))
    records = map(load_training_set, (copy, own))
    assert [(each.rows, each.erased) for each in records] == [(58, True), (60, False)]
    assert [path.name for path in world.platform.home.steps.iterdir()] == [other]


def test_copies_of_a_projects_own_rows_do_not_affect_it(world: World, tondo: Tondo) -> None:
    """Its batch predictions are not undecided either."""
    for way in (world.train, world.label, world.predict):
        way("by_card", BOBS.table)
    ran = tondo(*ERASE)
    assert (ran.code, ran.data["projects"]) == (0, ["ann"])


def test_a_row_without_the_key_stays_if_it_could_be_another_customers(
    world: World, tondo: Tondo
) -> None:
    """The same goes for the served rows of a run."""
    lake = world.platform.lake()
    rows = lake.scan(ANNS.table, columns=["card", "shop", "at"]).sort_by("at")
    lake.append(ANNS.table, rows.slice(0, 1).set_column(0, "card", [["c1"]]))
    (run := world.platform.home.training / "bob.by_shop-20131101-120000-abcd").mkdir(parents=True)
    pq.write_table(rows.drop_columns("card"), run / "served.parquet")
    record_origin(run, RowLineage(ANNS.table, {"shop": "shop", "at": "at"}, "bob.by_shop"))
    assert tondo(*ACROSS).code == 0
    expected = pa.concat_tables([rows.slice(0, 1), rows.slice(2)]).drop_columns("card")
    assert pq.read_table(run / "served.parquet") == expected


@pytest.mark.thorough
def test_copies_of_unclear_origin_are_undecided(world: World, tondo: Tondo) -> None:
    """Those are a training set of an earlier release, and predictions for both tables in one."""
    old = world.train("by_card", ANNS.table)
    next(old.glob("origin.*")).unlink()
    for events in (ANNS, BOBS):
        world.predict("by_card", events.table, "lake.mixed")
    ran = tondo(*ERASE)
    assert (ran.code, ran.data["undecided"]) == (1, [old.name, "lake.mixed"])
    choices = ("--include", old.name, "--include", "lake.mixed")
    assert "projects ann, bob" in tondo(*ERASE, *choices).err
    assert (tondo(*ACROSS, *choices).code, world.left(ANNS.table, True)) == (0, {})


def test_the_search_skips_the_own_data_of_a_project_that_has_only_copies(
    world: World, tondo: Tondo
) -> None:
    """A key of this length is searched for in all files, and bob's own customer has it too."""
    key, lake = "customer-number-7", world.platform.lake()
    for events in (ANNS, BOBS):
        row = lake.scan(events.table, columns=list(SCHEMA)).slice(0, 1)
        lake.append(events.table, row.set_column(0, "card", [[key]]))
    world.predict("by_card", ANNS.table)
    ran = tondo(*(word.replace(f"={KEY}", f"={key}") for word in ACROSS))
    assert (ran.code, ran.data["searched"]["done"], ran.data["left"]) == (0, True, [])
    assert all("/bobs/" in name for name in held(world.platform.home.root, key))


def test_a_backup_loses_the_copies_too(world: World, tondo: Tondo, tmp_path: Path) -> None:
    """It has the records of their origins."""
    world.train("by_shop", ANNS.table)
    assert tondo("backup", tmp_path / "backups").code == 0
    marker = world.markers[ANNS.table, True][0]
    assert any("training-sets" in name for name in held(tmp_path / "backups", marker))
    assert (tondo(*ACROSS).code, held(tmp_path / "backups", marker)) == (0, [])


@pytest.mark.sampled
@pytest.mark.parametrize(("card", "code"), [(KEY, 1), ("c77", 0)])
def test_a_package_with_the_key_as_a_feature_is_named(
    world: World, tondo: Tondo, card: str, code: int
) -> None:
    """Bob's model takes the card from the request, and has learned from ann's table."""
    asked = RequestView("asked", {"card": str}, {"card": col("card")})
    family = make("ModelFamily", "bob.direct", {"service": "direct"})
    apply(world.platform, "bob", asked, FeatureService("direct", [asked]), family)
    world.train("direct", ANNS.table)
    with world.platform.gallery_writer("a test") as gallery:
        gallery.create(
            replace(world.version("direct", "asked__card", [card, "c1"] * 10), version=0)
        )
    ran = tondo(*ACROSS)
    assert (ran.code, ["bob.direct:1" in left for left in ran.data["left"]]) == (
        code,
        [True] * code,
    )
