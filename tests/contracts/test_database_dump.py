"""A PostgreSQL database written by an earlier release still works and has the current schema."""

from __future__ import annotations

from pathlib import Path
from uuid import uuid4

import psycopg
import pytest

from tests.released.write_postgres import FAMILY, write_stores
from tests.servers.postgres import PostgresServer, dump
from tondo.app.catalog.resources import make
from tondo.app.catalog.store import Catalog, Put
from tondo.app.installation.postgres import PostgresSchema
from tondo.features.testing import ManualClock
from tondo.training.gallery import Condition, ModelVersion, Search
from tondo.training.gallery.sql import SqlGallery

pytestmark = pytest.mark.thorough

DUMP = Path(__file__).resolve().parents[1] / "released" / "postgres-v2.sql"
CLOCK = ManualClock(2_000)


@pytest.fixture
def url(postgres: PostgresServer) -> str:
    """The URL of a database restored from the dump."""
    url = postgres.database(f"restored_{uuid4().hex}")
    with psycopg.connect(url) as connection:
        connection.execute(DUMP.read_bytes())
    return url


def test_a_new_database_has_the_released_schema(postgres: PostgresServer, url: str) -> None:
    """The comparison includes functions, triggers, defaults and collations."""
    new = postgres.database(f"new_{uuid4().hex}")
    write_stores(PostgresSchema(new, "catalog"), PostgresSchema(new, "registry"))
    assert dump(new, "--schema-only") == dump(url, "--schema-only")


def test_opening_a_released_database_does_not_change_it(url: str) -> None:
    """Writers run the schema script on every open, which must leave schema and rows intact."""
    option = "--exclude-table-data=*.about"  # every writer increments about.term
    before = dump(url, option)
    Catalog(PostgresSchema(url, "catalog"), CLOCK).close()
    SqlGallery(PostgresSchema(url, "registry"), CLOCK).close()
    assert dump(url, option) == before


def test_a_released_catalog_can_be_read_and_written(url: str) -> None:
    """New events extend the existing hash chain."""
    with Catalog(PostgresSchema(url, "catalog"), CLOCK) as catalog:
        assert [each.resource.name for each in catalog.list_by_phase("Project", "Steady")] == [
            "shop"
        ]
        catalog.write([Put(make("Project", "new", {}), 0)])
        assert catalog.verify().events == 5


def test_a_released_registry_can_be_read_and_written(url: str) -> None:
    """The stored index is searchable, and version numbers and the audit log continue."""
    with SqlGallery(PostgresSchema(url, "registry"), CLOCK) as registry:
        champion = registry.get(FAMILY, "champion")
        assert (champion.version, champion.labels) == (2, {"team": "Zürich"})
        search = Search((Condition("auc", ">", 0.7), Condition("team", "~", "zür")))
        assert registry.search(search) == (champion,)
        assert registry.get(FAMILY, 1).pruned_at == 1_000
        assert registry.create(ModelVersion(FAMILY, "3" * 64, "returns")).version == 3
        assert registry.verify() == 6
