"""A registry and a lake whose PostgreSQL ends and comes back."""

from __future__ import annotations

import psycopg
import pytest

from tests.servers.postgres import postgres_server
from tests.support.training.gallery import FAMILY, draft
from tondo.app.errors import Unavailable
from tondo.app.installation.postgres import PostgresSchema
from tondo.app.installation.settings import StateSettings
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.tables.lake_location import LakeLocation
from tondo.features.testing import ManualClock
from tondo.training.gallery.sql import SqlGallery


@pytest.mark.thorough
def test_changes_are_refused_until_the_database_is_back() -> None:
    """Reads say why they fail, too. Then the same writer continues, and nothing is lost."""
    clock = ManualClock(1_000)
    with postgres_server() as server:
        place = PostgresSchema(server.url, "state")
        with SqlGallery(place, clock) as writer, SqlGallery(place, clock, read_only=True) as reader:
            writer.create(draft(1))
            assert len(reader.list(FAMILY)) == 1
            server.kill()
            for change in (lambda: writer.create(draft(2)), lambda: reader.list(FAMILY)):
                with pytest.raises(Unavailable, match="is not responding"):
                    change()
            server.start()
            writer.create(draft(2))
            assert [made.version for made in reader.list(FAMILY)] == [1, 2]
            assert writer.verify() == 2


@pytest.mark.thorough
def test_lakes_share_a_connection_that_survives_the_loss_of_the_database(tmp_path):
    others = """SELECT count(*) FROM pg_stat_activity
        WHERE backend_type = 'client backend' AND state = 'idle'"""
    with postgres_server() as server:
        place = LakeLocation(
            tmp_path, "", StateSettings(url=server.url, password_file="").sqlalchemy_uri
        )
        lakes = [IcebergLake(place) for _ in range(20)]
        assert not any(lake.tables() for lake in lakes)
        with psycopg.connect(server.url) as connection:
            assert connection.execute(others).fetchone() == (1,)
            connection.execute("DROP TABLE iceberg_tables, iceberg_namespace_properties")
        server.kill()
        server.start()
        assert not IcebergLake(place).tables()
