"""Definitions of tables that Tondo reads in place and never changes."""

from __future__ import annotations

import hashlib
import os
from dataclasses import dataclass
from pathlib import PurePath
from typing import Any, TypeAlias, get_args
from urllib.parse import parse_qsl, urlsplit

from tondo.features.errors import DefinitionError
from tondo.features.values.checks import check_kind, set_fields

_SECRETS = ("password", "pwd", "secret", "token", "sig", "access_key", "account_key")
_CREDENTIALS = "Leave it out: every system finds its credentials in its usual places."


@dataclass(frozen=True, slots=True)
class _Folder:
    """``path`` is absolute, or an address such as ``s3://bucket/trips``."""

    path: str | os.PathLike[str]

    def __post_init__(self) -> None:
        set_fields(self, path=_checked_path(type(self).__name__, self.path))

    def __str__(self) -> str:
        return str(self.path)


@dataclass(frozen=True, slots=True)
class Parquet(_Folder):
    """A folder of Parquet files; subfolders such as ``country=de`` are columns.

    ``path`` is absolute, or an address such as ``s3://bucket/trips``.
    """


@dataclass(frozen=True, slots=True)
class Delta(_Folder):
    """A Delta table. ``path`` is absolute, or an address such as ``s3://bucket/trips``."""


@dataclass(frozen=True, slots=True)
class Iceberg:
    """An Iceberg table: ``namespace.table`` in one of PyIceberg's catalogs, or a metadata file.

    A catalog is configured in ``.pyiceberg.yaml`` or by ``PYICEBERG_CATALOG__…`` variables.
    """

    table: str | os.PathLike[str]
    catalog: str = "default"

    def __post_init__(self) -> None:
        check_kind("Iceberg", "catalog", self.catalog, str)
        if self.is_file:
            set_fields(self, table=_checked_path("Iceberg", self.table))
        elif "." not in str(self.table):
            raise DefinitionError(
                f"Iceberg: {self.table!r} is not the name of a table",
                "Use namespace.table, or the path of a metadata file.",
            )

    @property
    def is_file(self) -> bool:
        """Whether the table is named by a metadata file instead of a catalog."""
        return isinstance(self.table, PurePath) or "/" in str(self.table)

    def __str__(self) -> str:
        return str(self.table) if self.is_file else f"{self.catalog}:{self.table}"


@dataclass(frozen=True, slots=True)
class Query:
    """A table or a ``SELECT`` in a database with an ADBC driver, such as PostgreSQL.

    Rows are expected to stay as they are: the latest ``available_at`` says how far a source was
    read.
    """

    database: str
    sql: str

    def __post_init__(self) -> None:
        check_kind("Query", "database", self.database, str)
        check_kind("Query", "sql", self.sql, str)
        if "://" not in self.database:
            raise DefinitionError(
                f"Query: {self.database!r} is not the address of a database",
                "Use, for example, postgresql://db.example.com/shop.",
            )
        _refuse_secrets("Query", self.database)
        set_fields(self, sql=self.sql.strip().rstrip(";").rstrip())
        if not self.sql:
            raise DefinitionError("Query: no table and no SELECT", "Name a table, such as trips.")

    @property
    def is_table(self) -> bool:
        """Whether it is the name of a table instead of a ``SELECT``."""
        return len(self.sql.split()) == 1

    def __str__(self) -> str:
        digest = hashlib.sha256(self.sql.encode()).hexdigest()[:8]
        return f"{self.database}#{self.sql if self.is_table else digest}"


Outside: TypeAlias = Parquet | Delta | Iceberg | Query
"""A table outside the lake. Its text is its address, which is unique and has no credentials."""
PLACES: tuple[type[Any], ...] = get_args(Outside)


def _checked_path(place: str, path: str | os.PathLike[str]) -> str:
    """The path as text, without a slash at its end. Raises DefinitionError for a relative one."""
    check_kind(place, "path", path, str | os.PathLike)
    text = os.fspath(path).rstrip("/")
    if "://" not in text and not os.path.isabs(text):
        raise DefinitionError(
            f"{place}: {text!r} is a relative path, which jobs would look for elsewhere",
            'Use an absolute one, such as Path(__file__).parent / "trips".',
        )
    _refuse_secrets(place, text)
    return text


def _refuse_secrets(place: str, address: str) -> None:
    """Raises DefinitionError for an address with a password or the like, without repeating it."""
    parts = urlsplit(address)
    named = [name for name, _ in parse_qsl(parts.query) if name.lower().endswith(_SECRETS)]
    if "://" in address and (parts.password is not None or named):
        what = named[0] if named else "a password"
        raise DefinitionError(f"{place}: the address contains {what}", _CREDENTIALS)
