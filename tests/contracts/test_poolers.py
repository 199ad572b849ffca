"""Behind a pooler a registry has one writer, or none."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from tests.servers.pgbouncer import Pooler, pooler
from tests.servers.postgres import PostgresServer
from tests.support.training.gallery import FAMILY, draft
from tondo.app.errors import SettingsError
from tondo.app.installation.postgres import PostgresSchema
from tondo.features.testing import ManualClock
from tondo.training.gallery.sql import SqlGallery

CLOCK = ManualClock(1_000)


@pytest.mark.parametrize("mode", ["transaction", "statement"])
def test_a_pooler_that_lends_sessions_is_refused(
    pooled: Callable[[str], Pooler], mode: str
) -> None:
    """At once, for readers too, which could read another schema."""
    place = PostgresSchema(pooled(mode).url, f"lent_{mode}")
    for read_only in (True, False):
        with pytest.raises(SettingsError, match="pool_mode=session"):
            SqlGallery(place, CLOCK, read_only=read_only)


def test_a_writer_whose_session_was_lent_writes_no_more(postgres: PostgresServer) -> None:
    """If the pooler's mode changes, another process can get its session, and its lock with it."""
    with pooler(postgres, "session") as between:
        place = PostgresSchema(between.url, "lent")
        with SqlGallery(place, CLOCK, who="the first") as first:
            first.create(draft(1))
            between.switch("transaction")
            first.create(draft(2))
            between.switch("session")
            with SqlGallery(place, CLOCK, who="the second") as second:
                second.create(draft(3))
                with pytest.raises(SettingsError, match="shares sessions"):
                    first.create(draft(4))
                first.close()
                assert place.lock_holder().startswith("the second")
                assert [made.version for made in second.list(FAMILY)] == [1, 2, 3]
                assert second.verify() == 3
