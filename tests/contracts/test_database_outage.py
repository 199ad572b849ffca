"""A registry whose PostgreSQL ends and comes back."""

from __future__ import annotations

import pytest

from tests.servers.postgres import postgres_server
from tests.support.training.gallery import FAMILY, draft
from tondo.app.errors import Unavailable
from tondo.app.installation.postgres import PostgresSchema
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
