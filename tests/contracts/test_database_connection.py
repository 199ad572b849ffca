"""Placeholders, transactions and the format version work the same way in every database."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, suppress

import pytest

from tests.support.databases import NO_TABLES
from tondo.training.gallery.database import Database, SqlConnection


@pytest.fixture
def db(database: Database) -> Iterator[SqlConnection]:
    with closing(database.open_writer(NO_TABLES, "a test", lambda _: None)) as connection:
        yield connection


def test_placeholders_are_bound_by_number(db: SqlConnection) -> None:
    """Placeholders can repeat and appear in any order."""
    assert db.execute("SELECT $2, $1, $2", ("a", "b")).fetchone() == ("b", "a", "b")


def test_string_literals_are_not_rewritten(db: SqlConnection) -> None:
    """Text that looks like a placeholder or SQL reaches the database unchanged."""
    text = "? %s 100% $1 CAST(x AS BLOB)"
    assert db.execute(f"SELECT '{text}', $1", (7,)).fetchone() == (text, 7)


def test_the_format_version_is_rolled_back_with_its_transaction(db: SqlConnection) -> None:
    """An interrupted upgrade leaves the previous version in place."""
    assert db.format_version() == 0
    with db.transaction():
        db.set_format_version(1)
    with suppress(KeyboardInterrupt), db.transaction():
        db.set_format_version(2)
        raise KeyboardInterrupt
    assert (db.format_version(), db.in_transaction) == (1, False)
