"""Definitions of read-only external tables."""

from __future__ import annotations

import hashlib
import os
import re
from dataclasses import dataclass
from pathlib import PurePath
from typing import Any, get_args
from urllib.parse import unquote

from tondo.features.errors import DefinitionError
from tondo.features.values.checks import check_type, set_fields

_SECRET_PARAM_SUFFIXES = ("password", "pwd", "secret", "token", "sig", "access_key", "account_key")
_PARAMETER = re.compile(r"[?&;]([\w.-]+)=[^&;]")
_PASSWORD = re.compile(r"[^/?\[:]*:(?!\d+[/?,]|/).*@", re.DOTALL)
"""A colon that no port follows. Unlike URLs, drivers allow ``#``, ``?`` or ``/`` in passwords."""
_CREDENTIALS_HINT = "Move the credentials to the environment or the driver's config file."


@dataclass(frozen=True, slots=True)
class _FolderTable:
    """Base class for tables stored in a folder, given as an absolute path or a URL."""

    path: str | os.PathLike[str]

    def __post_init__(self) -> None:
        set_fields(self, path=_validate_path(type(self).__name__, self.path))

    def __str__(self) -> str:
        return str(self.path)


@dataclass(frozen=True, slots=True)
class Parquet(_FolderTable):
    """A Parquet file or folder. Hive partitions such as ``country=de`` become columns.

    Args:
        path: An absolute path, or a URL such as ``s3://bucket/trips``.
    """


@dataclass(frozen=True, slots=True)
class Orc(_FolderTable):
    """An ORC file or folder. Hive partitions such as ``country=de`` become columns.

    Args:
        path: An absolute path, or a URL such as ``s3://bucket/trips``.
    """


@dataclass(frozen=True, slots=True)
class Delta(_FolderTable):
    """A Delta table that is read in place.

    Args:
        path: An absolute path, or a URL such as ``s3://bucket/trips``.
    """


@dataclass(frozen=True, slots=True)
class Iceberg:
    """An Iceberg table that is read in place.

    Configure catalogs in ``.pyiceberg.yaml`` or with ``PYICEBERG_CATALOG__…`` variables.

    Args:
        table: ``namespace.table``, or the absolute path or URL of a metadata file or of a
            table's folder in a Hadoop catalog.
        catalog: The name of the PyIceberg catalog that contains the table.
    """

    table: str | os.PathLike[str]
    catalog: str = "default"

    def __post_init__(self) -> None:
        check_type("Iceberg", "catalog", self.catalog, str)
        if self.is_file:
            set_fields(self, table=_validate_path("Iceberg", self.table))
        elif "." not in str(self.table):
            raise DefinitionError(
                f"Iceberg: {self.table!r} is not a valid table name",
                "Use namespace.table, or the path of a metadata file.",
            )

    @property
    def is_file(self) -> bool:
        """Whether ``table`` is a metadata file path rather than a catalog identifier."""
        return isinstance(self.table, PurePath) or "/" in str(self.table)

    def __str__(self) -> str:
        return str(self.table) if self.is_file else f"{self.catalog}:{self.table}"


@dataclass(frozen=True, slots=True)
class Query:
    """A table or a ``SELECT`` in a database with an ADBC driver, such as PostgreSQL.

    Args:
        database: A URL without a password, such as ``postgresql://db.example.com/shop``.
        sql: A table name or a ``SELECT`` statement.
        change_column: A column that is greater in newly written rows, such as a load time or a
            serial number. Refreshes find new rows by it. Defaults to the source's ``available_at``.
    """

    database: str
    sql: str
    change_column: str | None = None

    def __post_init__(self) -> None:
        check_type("Query", "database", self.database, str)
        check_type("Query", "sql", self.sql, str)
        if self.change_column is not None:
            check_type("Query", "change_column", self.change_column, str)
        if "://" not in self.database:  # not quoted, as a connection string may have a password
            raise DefinitionError(
                "Query: the first argument is not a database URL",
                "Use a URL such as postgresql://db.example.com/shop.",
            )
        _reject_secrets("Query", self.database)
        set_fields(self, sql=self.sql.strip().rstrip(";").rstrip())
        if not self.sql:
            raise DefinitionError(
                "Query: sql must not be empty", "Pass a table name or a SELECT statement."
            )

    @property
    def is_table(self) -> bool:
        """Whether ``sql`` is a table name rather than a ``SELECT``."""
        return len(self.sql.split()) == 1

    def __str__(self) -> str:
        digest = hashlib.sha256(self.sql.encode()).hexdigest()[:8]
        return f"{self.database}#{self.sql if self.is_table else digest}"


ExternalLocation = Parquet | Orc | Delta | Iceberg | Query
"""An external table. ``str()`` returns its unique address, which has no credentials."""
EXTERNAL_TYPES: tuple[type[Any], ...] = get_args(ExternalLocation)


def _validate_path(kind: str, path: str | os.PathLike[str]) -> str:
    """Returns the path without a trailing slash. Raises DefinitionError if it is relative."""
    check_type(kind, "path", path, str | os.PathLike)
    text = os.fspath(path).rstrip("/")
    if "://" not in text and not os.path.isabs(text):
        raise DefinitionError(
            f"{kind}: {text!r} is a relative path, but jobs run in a different directory",
            'Use an absolute path, such as Path(__file__).parent / "trips".',
        )
    _reject_secrets(kind, text)
    return text


def _reject_secrets(kind: str, address: str) -> None:
    """Raises DefinitionError if the address contains a secret, without revealing the secret."""
    location = address.partition("://")[2]
    parameters = _PARAMETER.findall(unquote("".join(re.split("([?;])", location, maxsplit=1)[1:])))
    secrets = [name for name in parameters if name.lower().endswith(_SECRET_PARAM_SUFFIXES)]
    if secrets or _PASSWORD.match(location):
        secret_name = secrets[0] if secrets else "a password"
        raise DefinitionError(
            f"{kind}: the address must not contain {secret_name}", _CREDENTIALS_HINT
        )
