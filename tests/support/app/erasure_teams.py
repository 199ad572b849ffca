"""Teams whose entities have the same key column and the same keys, in every kind of place."""

from __future__ import annotations

import hashlib
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

from tests.support.app.erasure_world import HOUR, KEY, NOON, taps, write_csv
from tests.support.logged import bare, kept
from tondo.app.catalog.changes import Delete, Put
from tondo.app.catalog.resources import Resource, make, resource_from_definition
from tondo.app.cli import run
from tondo.app.data.features.service import statistics
from tondo.app.installation.compose import Platform
from tondo.features import Entity, FeatureService, FeatureView, Source, count
from tondo.features.definitions.library import resolve
from tondo.features.offline.training_set import build_training_set
from tondo.features.online.materialize import materialize
from tondo.features.stream.checkpoint import Checkpoint
from tondo.serving.models.model import RespondingVersion
from tondo.serving.prediction_logs.buffer import table_name
from tondo.serving.prediction_logs.lake_tables import LakePredictions
from tondo.serving.prediction_logs.spool import SpoolCommitter, SpoolSink
from tondo.training.caching.cache import StepCache

SCHEMA = {"id": str, "card": str, "shop": int, "x": float, "at": "time", "known": "time"}


def source(name: str, schema: Any = None, **more: Any) -> Source:
    """A source with a table of its own."""
    more = {"table": f"lake.{name}", "event_time": "at", **more}
    return Source(name, schema=schema or SCHEMA, **more)


def view(name: str, entity: Entity, of: Source) -> FeatureView:
    """A view that counts events."""
    return FeatureView(name, entity=entity, source=of, features={"n": count()})


def resources(project: str, *things: Any) -> list[Resource]:
    """Definitions and resources as those of a project."""
    made = (
        each if isinstance(each, Resource) else resource_from_definition(each) for each in things
    )
    return [replace(resource, project=project) for resource in made]


def apply(platform: Platform, project: str, *things: Any) -> None:
    """Creates or changes definitions and resources of a project, and the project."""
    with platform.catalog_writer("a test") as catalog:
        for resource in resources(project, make("Project", project, {}), *things):
            known = catalog.find(resource.kind, resource.name)
            catalog.write([Put(resource, known.version if known else 0)])


def delete(platform: Platform, *things: Any) -> None:
    """Deletes definitions."""
    with platform.catalog_writer("a test") as catalog:
        for thing in things:
            stored = catalog.get(type(thing).__name__, thing.name)
            catalog.write([Delete(stored.resource.kind, thing.name, stored.version)])


def ingest(of: Source, folder: Path, prefix: str = "a", *options: str) -> None:
    """Loads nine rows, of which three have the key; with other ids, a dead letter too."""
    rows = taps(prefix, 9, KEY) + ([] if prefix == "a" else [taps("m", 1, KEY)[0] | {"at": ""}])
    path = write_csv(folder / f"{of.name}-{prefix}.csv", rows)
    assert run(["features", "ingest", of.name, str(path), *options]) == 0


def use_model(platform: Platform, family: str, service: str, column: str = "card") -> Path:
    """Logs predictions, and makes a training set and a run. Returns the folder of the set."""
    for card in (KEY, "c1"):
        entry = replace(bare("r", {column: card}), version=RespondingVersion(family, 1))
        SpoolSink(platform.home.spool).write(table_name(family), "c", kept(entry))
    SpoolCommitter(platform.home.spool, LakePredictions(platform.lake())).commit()
    times = pa.array([NOON] * 2, pa.timestamp("us", "UTC"))
    spine = pa.table({column: [KEY, "c1"], "event_time": times})
    folder = platform.home.training / f"{family}-20131101-120000-abcd"
    folder.mkdir(parents=True)
    pq.write_table(spine, folder / "served.parquet")
    plan = resolve(platform.library(), service)
    made = build_training_set(plan, platform.lake(), spine, platform.home.training_sets)
    return Path(made.folder)


@dataclass(frozen=True)
class Team:
    """An entity with the key column ``card``, and a stream, a view and a model for it."""

    name: str

    @property
    def entity(self) -> Entity:
        """Its entity."""
        return Entity(f"{self.name}_card", key="card")

    @property
    def view(self) -> FeatureView:
        """Its view."""
        name = f"{self.name}_taps"
        events = source(
            name, stream=name, available_at="known", event_id="id", lateness=876_000 * HOUR
        )
        return view(f"{self.name}_tapping", self.entity, events)

    def fill(self, platform: Platform, project: str, folder: Path) -> Path:
        """Applies all that in a project, with the key everywhere. Returns its training set."""
        events, service = self.view.source, FeatureService(f"{self.name}_svc", [self.view])
        family = make("ModelFamily", f"{self.name}_model", {"service": service.name})
        apply(platform, project, self.entity, events, self.view, service, family)
        ingest(events, folder)
        materialize(self.view, platform.lake(), platform.online(), NOON, now=platform.clock.now())
        ingest(events, folder, "b", "--stream")
        with Checkpoint(platform.home.stream / events.name / "0") as checkpoint:
            platform.snapshots(events.name, 0).take(checkpoint)
        statistics.compute_view_statistics(
            platform, platform.library(), self.view.name, (None, None), 100, lambda *_: None
        )
        StepCache(platform.home.steps).put(f"{self.name}_step", {"card": KEY}, family.name)
        made = use_model(platform, family.name, service.name)
        (platform.home.spool / table_name(family.name) / ".torn").write_text(KEY)
        return made


def digests(root: Path) -> dict[str, str]:
    """The digest of each file below a folder, except those that reading changes."""
    files = (p for p in root.rglob("*") if p.is_file() and not p.name.endswith(_VOLATILE))
    return {str(p.relative_to(root)): hashlib.sha256(p.read_bytes()).hexdigest() for p in files}


_VOLATILE = ("lock", "lock.mdb", "-shm", "-wal")
