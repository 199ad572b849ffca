"""Cached catalog results always equal a fresh read."""

import pickle
import shutil
from contextlib import suppress
from dataclasses import replace
from random import Random

import pytest

import tondo.features as f
from tondo.app.catalog import resources as resources_module
from tondo.app.catalog.applied_library import AppliedLibrary
from tondo.app.catalog.changes import Delete, Put
from tondo.app.catalog.definitions import build_library
from tondo.app.catalog.resources import DEFINITIONS, Resource, Status, resource_from_definition
from tondo.app.catalog.store import Catalog
from tondo.features.definitions.views import kind_of
from tondo.features.system.clock import SystemClock

SPECS = {"Project": {}, "Quota": {"given": "a", "views": 1}, "Run": {"model": "a"}}


def put(catalog, resource):
    stored = catalog.find(resource.kind, resource.name)
    catalog.write([Put(resource, stored.version if stored else 0)])


@pytest.mark.parametrize("seed", range(3))
def test_kept_resources_equal_the_stored_ones_after_any_history(tmp_path, seed):
    """With rollbacks, and with restores after which the same positions have other events."""
    random, path, backup = Random(seed), tmp_path / "catalog.db", tmp_path / "backup"

    def compare(catalog):
        kinds = random.sample([*SPECS], random.randint(1, 3))
        assert catalog.resources(*kinds) == tuple(each.resource for each in catalog.list(*kinds))

    for _ in range(60):
        with (
            Catalog(path, SystemClock()) as catalog,
            suppress(InterruptedError),
            catalog.transaction(),
        ):
            for _ in range(random.randint(0, 3)):
                kind, name = random.choice([*SPECS]), random.choice("abc")
                stored, action = catalog.find(kind, name), random.random()
                if action < 0.2:
                    catalog.note(kind, name, "inspect", "me", {})
                elif stored and action < 0.5:
                    catalog.write([Delete(kind, name, stored.version)])
                else:
                    put(catalog, Resource(kind, name, SPECS[kind], owner=str(action)))
            if random.random() < 0.3:
                compare(catalog)
            if random.random() < 0.2:
                raise InterruptedError
        if (action := random.random()) < 0.15:
            shutil.copy(path, backup)
        elif action < 0.3 and backup.exists():
            shutil.copy(backup, path)
        else:
            with Catalog(path, SystemClock(), read_only=True) as catalog:
                compare(catalog)


def test_only_a_change_of_its_kinds_computes_a_value_again(tmp_path):
    def compute(catalog):
        return object()

    with Catalog(tmp_path / "catalog.db", SystemClock()) as catalog:
        put(catalog, Resource("Run", "a", {}))
        first = catalog.reuse(["Run"], compute)
        catalog.note("Run", "a", "inspect", "me", {})
        catalog.set_status("Run", "a", Status(phase="Running"))
        put(catalog, Resource("Quota", "a", {}))
        assert catalog.reuse(["Run"], compute) is first
        put(catalog, Resource("Run", "b", {}))
        assert catalog.reuse(["Run"], compute) is not first


@pytest.fixture
def catalog(tmp_path):
    """Every other source takes its schema from its table, and the entity has no resource."""
    entity, schema = f.Entity("user", key="k"), {"k": str, "t": "time", "x": float}
    with Catalog(tmp_path / "catalog.db", SystemClock()) as catalog:
        for n in range(6):
            source = f.Source(
                f"s{n}", table=f"lake.s{n}", event_time="t", schema=(n % 2 and schema) or None
            )
            view = f.FeatureView(
                f"v{n}",
                entity=entity,
                source=source,
                features={"x": f.sum(f.col("x")).over(f.days(1))},
            )
            newer = replace(view, features={"x": f.max(f.col("x")).over(f.days(1))})
            for each in (source, view, newer, f.FeatureService(f"service{n}", [newer])):
                put(catalog, resource_from_definition(each))
        yield catalog


@pytest.mark.parametrize("seed", range(4))
def test_the_applied_library_equals_one_that_is_built_and_checked(catalog, seed):
    """In whatever order it is asked, and although tables come and go without a new revision."""
    random = Random(seed)
    built = build_library(catalog.resources(*DEFINITIONS), catalog.replaced("FeatureView"))
    getters = {
        "Entity": "entity",
        "Source": "source",
        "FeatureView": "any_view",
        "FeatureService": "service",
    }
    for _ in range(3):
        schemas = {f"s{n}": built.source("s1").columns for n in random.sample([0, 2, 4], 2)}
        expected, library = (
            built.with_schemas(schemas),
            AppliedLibrary(catalog, lambda _, s=schemas: s),
        )
        assert {each.name: each for each in library.sources()} == {
            each.name: each for each in expected.sources()
        }
        for each in random.sample(expected.definitions(), 8):
            assert getattr(library, getters[kind_of(each).__name__])(each.name) == each
        for whole in (library, pickle.loads(pickle.dumps(library))):
            assert whole.definitions() == expected.definitions()
            assert whole.earlier_views() == expected.earlier_views()


def test_a_lookup_parses_one_definition_and_reads_only_its_tables(catalog, monkeypatch):
    parse, parsed, read = resources_module._parse_definition, [], []
    monkeypatch.setattr(
        resources_module, "_parse_definition", lambda k: parsed.append(k) or parse(k)
    )
    library = AppliedLibrary(catalog, lambda sources: read.extend(sources) or {})
    assert library.view("v2").name == "v2"
    assert {key.data["name"] for key in parsed} <= {"v2", "s2"}
    assert [source.name for source in read] == ["s2"]


def test_sources_are_listed_without_parsing_views_unless_one_is_only_there(catalog):
    library = AppliedLibrary(catalog, lambda _: {})
    names = {each.name for each in library.sources()}
    assert "definitions" not in vars(library._applied)
    view = replace(library.view("v1"), name="inner", source=replace(library.source("s1"), name="s"))
    put(catalog, resource_from_definition(f.FeatureService("outer", [view.as_("r", {})])))
    assert {each.name for each in AppliedLibrary(catalog, lambda _: {}).sources()} == {*names, "s"}


def test_a_revision_changes_only_with_its_kinds(catalog):
    before = catalog.revision(), catalog.revision("Source")
    catalog.note("Source", "s1", "silence", "ann", {})
    assert (catalog.revision(), catalog.revision("Source")) == before
    put(catalog, resource_from_definition(f.Entity("other", key="other")))
    assert catalog.revision() != before[0]
    assert catalog.revision("Source") == before[1]
