"""Work on one view or source parses only the definitions around it, and decides the same."""

from datetime import UTC, datetime
from random import Random

import pyarrow as pa
import pytest

import tondo
import tondo.features as f
from tondo.app.catalog import resources as resources_module
from tondo.app.catalog import reuse
from tondo.app.catalog import store as catalog_module
from tondo.app.catalog.changes import Delete, Put
from tondo.app.catalog.definitions import services_reading
from tondo.app.catalog.resources import resource_from_definition
from tondo.app.installation.compose import platform_at
from tondo.features.definitions.library import Library
from tondo.training.gallery import Lineage, ModelVersion

ENTITY = f.Entity("user", key="k")
SCHEMA = {"k": str, "t": "time", "x": float}
# Some names are parts of others.
SOURCES = [
    f.Source(name, table=f"lake.{name}", event_time="t", schema=SCHEMA)
    for name in ("s1", "s10", "as1", "quiet")
]
VIEW_NAMES = ["v1", "v10", "av1", "v2", "v3", "v4"]


def view(name, source, days):
    features = {"x": f.sum(f.col("x")).over(f.days(days))}
    return f.FeatureView(name, entity=ENTITY, source=source, features=features)


def put(catalog, *definitions):
    for resource in map(resource_from_definition, definitions):
        stored = catalog.find(resource.kind, resource.name)
        catalog.write([Put(resource, stored.version if stored else 0)])


def use(platform, family, views):
    lineage = Lineage(features={f"role{n}": each.fingerprint for n, each in enumerate(views)})
    with platform.gallery_writer("test") as gallery:
        created = gallery.create(
            ModelVersion(family, family.encode().hex().zfill(64), family, lineage=lineage)
        )
        gallery.move_alias(family, "champion", created.version, None)


@pytest.fixture
def platform(tmp_path):
    platform = platform_at(tmp_path / "home")
    with platform.catalog_writer("test") as catalog:
        put(catalog, ENTITY, *SOURCES)
    return platform


@pytest.mark.parametrize("seed", range(8))
def test_the_definitions_around_a_name_agree_with_all_of_them(platform, seed):
    """Views change, move to other sources and are deleted, while models and pins read them."""
    random = Random(seed)
    history = [
        view(random.choice(VIEW_NAMES), random.choice(SOURCES[:3]), days) for days in range(1, 20)
    ]
    deleted, *current = {each.name: each for each in history}.values()
    pinned, read = random.choice(history), random.choice(current)
    request = f.RequestView("request", request={}, features={"y": f.ref(f"{read.name}:x") + 1})
    with platform.catalog_writer("test") as catalog:
        put(catalog, *history, request, f.FeatureService("through", [request]))
        put(catalog, f.FeatureService("pins", [f"{pinned.name}@{pinned.fingerprint}:x"]))
        put(catalog, f.FeatureService("roles", [random.choice(current).as_("r", {})]))
        put(catalog, f.FeatureService("nested", [view("inner", SOURCES[0], 1)]))
        version = catalog.get("FeatureView", deleted.name).version
        catalog.write([Delete("FeatureView", deleted.name, version)])
    for number in range(3):
        use(platform, f"m{number}", random.sample(history, 2))

    whole, plain = platform.active_definitions(), Library()
    plain.add(*whole.library.definitions())
    assert whole.retained_views()

    def about(active, is_wanted):
        views = filter(is_wanted, (*active.library.views(), *active.retained_views()))
        return {
            (each.name, each.fingerprint): (
                active.readers.get(each.fingerprint),
                {m.name for m in active.models if each.fingerprint in m.lineage.features.values()},
            )
            for each in views
        }

    for name in (*VIEW_NAMES, "inner", *(each.name for each in SOURCES)):

        def is_wanted(each, name=name):
            return name in (each.name, each.source.name)

        assert about(platform.active_definitions(name), is_wanted) == about(whole, is_wanted)
        assert {*services_reading(platform.library(), name)} == {*services_reading(plain, name)}


def test_other_views_and_their_history_are_not_parsed(platform, monkeypatch):
    mine, other = (view(name, SOURCES[n], 1) for n, name in enumerate(("mine", "other")))
    newer = [view(each.name, each.source, 2) for each in (mine, other)]
    with platform.catalog_writer("test") as catalog:
        put(catalog, mine, other, *newer, f.FeatureService("others", newer[1:]))
    use(platform, "a", [mine])
    use(platform, "b", [other])
    parse, parsed = resources_module._parse_definition, set()
    monkeypatch.setattr(
        resources_module, "_parse_definition", lambda k: parsed.add(k.data["name"]) or parse(k)
    )
    assert platform.active_definitions("s1").views_for_source(SOURCES[0]) == [newer[0], mine]
    assert services_reading(platform.library(), "mine") == []
    assert "mine" in parsed
    assert parsed.isdisjoint({"other", "others"})


def test_a_model_with_an_unknown_fingerprint_needs_all_definitions(platform):
    """Its view may have taken a schema from a table, so the catalog cannot tell its name."""
    with platform.catalog_writer("test") as catalog:
        put(catalog, view("v1", SOURCES[0], 1), view("v2", SOURCES[1], 1))
    use(platform, "a", [view("v1", SOURCES[0], 2)])
    assert [each.family for each in platform.active_definitions("v1").models] == ["a"]


def test_loading_and_reading_one_view_parses_no_other(tmp_path, monkeypatch):
    """This is what each command pays for, since it starts without any parsed definition."""
    store = tondo.open(tmp_path / "other-home", project="p")
    for days in (1, 2):
        store.apply(view("mine", SOURCES[0], days), view("other", SOURCES[1], days))
    store.apply(f.FeatureService("svc", ["mine:x"]))
    reuse._entries.clear()
    catalog_module._resources_by_blob.clear()
    parse, parsed = resources_module._parse_definition, set()
    monkeypatch.setattr(
        resources_module, "_parse_definition", lambda k: parsed.add(k.data["name"]) or parse(k)
    )
    store.ingest("s1", pa.table({"k": ["a"], "t": [datetime.now(UTC)], "x": [2.5]}))
    store.materialize("mine")
    assert [*store.get("svc", {"k": "a"})["values"].values()] == [2.5]
    assert "mine" in parsed
    assert "other" not in parsed
