"""Writes a small catalog and registry to the empty PostgreSQL database at the given URL."""

from __future__ import annotations

import sys

from tondo.app.catalog.resources import Status, make
from tondo.app.catalog.store import Catalog, Delete, Put
from tondo.app.installation.postgres import PostgresSchema
from tondo.features.testing import ManualClock
from tondo.training.gallery import Metric, ModelVersion
from tondo.training.gallery.database import Database
from tondo.training.gallery.sql import SqlGallery

FAMILY = "shop.returns"


def write_stores(catalog_database: Database, registry_database: Database) -> None:
    """Puts at least one row in every table."""
    clock = ManualClock(1_000)
    with Catalog(catalog_database, clock) as catalog:
        catalog.write([Put(make("Project", name, {}), 0) for name in ("shop", "old")], "ann")
        catalog.write([Delete("Project", "old", 1)], "bob")
        catalog.set_status("Project", "shop", Status(1, "Steady"))
    with SqlGallery(registry_database, clock) as registry:
        for digit, auc in (("1", 0.6), ("2", 0.8)):
            metrics = (Metric("auc", auc),)
            registry.create(ModelVersion(FAMILY, digit * 64, "returns", metrics=metrics))
        registry.move_alias(FAMILY, "champion", 2, None)
        registry.label(FAMILY, 2, {"team": "Zürich"})
        registry.prune([(FAMILY, 1)])


if __name__ == "__main__":
    write_stores(PostgresSchema(sys.argv[1], "catalog"), PostgresSchema(sys.argv[1], "registry"))
