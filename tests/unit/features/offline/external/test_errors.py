"""Tests what users see of awkward addresses, awkward SQL and the errors of a table's library."""

import random
import traceback
from contextlib import suppress

import deltalake
import duckdb
import orjson
import pyarrow as pa
import pytest

from tests.support.features.changing_tables import CHANGING_TABLES
from tondo.features import Delta, Iceberg, Parquet, Query, Source
from tondo.features.errors import BadInput, DefinitionError, Unavailable
from tondo.features.offline.external.driver_errors import describe_cause, wrap_driver_errors
from tondo.features.offline.external.opening import open_external
from tondo.features.offline.memory import MemoryLake

ROWS = pa.table({"id": [1], "ts": pa.array([1], pa.timestamp("us", "UTC"))})


def read(at):
    source = Source("s", at=at, event_time="ts", schema={"id": int, "ts": "time"})
    table = open_external(source, MemoryLake())
    table.check()
    table.bookmark(table.latest())
    return table.scan(table.latest(), ["id", "ts"])


@pytest.fixture
def database(tmp_path):
    with duckdb.connect(tmp_path / "shop.db") as db:
        db.from_arrow(ROWS).create("orders")
        db.execute('CREATE VIEW "my orders" AS FROM orders')
    return f"duckdb://{tmp_path}/shop.db"


@pytest.mark.parametrize(
    "sql",
    [
        "SELECT * FROM orders -- no refunds",
        "SELECT * FROM orders; -- that's all\n/* ; */",
        "FROM orders WHERE ';' <> '; --'",
        "orders -- all of them",
        "orders--all",
        'main."my orders"',
    ],
)
def test_comments_and_quoted_names_are_read(sql, database):
    assert read(Query(database, sql)) == ROWS


def test_a_mistake_in_a_query_is_not_blamed_on_passwords(database):
    with pytest.raises(Unavailable, match="ordrs does not exist") as caught:
        read(Query(database, "ordrs"))
    assert not caught.value.hint


def test_both_schemes_of_libpq_use_its_driver(tmp_path):
    with pytest.raises(Unavailable, match=r"\.s\.PGSQL"):
        read(Query(f"postgres:///shop?host={tmp_path}", "orders"))


def test_an_unsupported_delta_feature_is_named(tmp_path):
    deltalake.write_deltalake(tmp_path, ROWS)
    features = {name: ["typeWidening"] for name in ("readerFeatures", "writerFeatures")}
    protocol = {"minReaderVersion": 3, "minWriterVersion": 7, **features}
    (tmp_path / f"_delta_log/{1:020}.json").write_bytes(orjson.dumps({"protocol": protocol}))
    with pytest.raises(BadInput, match="DROP FEATURE typeWidening"):
        read(Delta(tmp_path))


def test_an_unsupported_iceberg_type_is_named(tmp_path):
    CHANGING_TABLES["iceberg"](tmp_path, ROWS.schema)
    (path,) = tmp_path.rglob("*.metadata.json")
    path.write_text(path.read_text().replace('"long"', '"variant"'))
    with pytest.raises(BadInput, match="Unsupported field type: 'variant'\nHint: Copy"):
        read(Iceberg(path))


@pytest.mark.parametrize(
    "text",
    [
        "GET https://a.example/t?sv=1&sig=hunter2&se=3",
        "GET https://a.example/t?X-Amz-Credential=hunter2&X-Amz-Signature=hunter2",
        "invalid URL postgresql://ann:hunter2@db/shop",
        "invalid URL s3://KEY:a/hunter2@bucket",
        "host=db password='my hunter2'",
        "Server=db;Pwd=hunter2;",
        "{'s3.secret-access-key': 'hunter2'}",
        "Authorization: Bearer hunter2hunter2hunter2",
        "the key from-the-hunter2-environment is wrong",
    ],
)
def test_an_error_shows_its_cause_but_no_secret(text, monkeypatch):
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "from-the-hunter2-environment")
    with pytest.raises(Unavailable, match=r"denied$") as caught, wrap_driver_errors("t"):
        raise OSError(f"Generic error\n \x1b[31m↳\x1b[0m {text}\n ↳ denied")
    assert "hunter2" not in "".join(traceback.format_exception(caught.value))


def test_a_long_cause_keeps_both_ends():
    cause = describe_cause(OSError(f"password authentication failed {'://a:' * 9_999} the root"))
    assert cause.startswith("password authentication failed")
    assert cause.endswith("the root")
    assert len(cause) < 700


@pytest.mark.parametrize(
    "address",
    [
        "postgresql://ann:hunter2#1@db/shop",
        "postgresql://ann:hunter2?@db/shop",
        "postgresql://ann:[hunter2@db/shop",
        "s3://KEY:hunter2/x@bucket/trips",
        "sqlserver://db;user=ann;password=hunter2",
        "postgresql://db/shop?pass%77ord=hunter2",
        "host=db password=hunter2",
    ],
)
def test_an_address_with_a_secret_is_refused_without_showing_it(address):
    with pytest.raises(DefinitionError) as caught:
        Query(address, "orders")
    assert "hunter2" not in str(caught.value)


@pytest.mark.parametrize(
    "address",
    [
        "postgresql://ann@db:5432/shop?application_name=a@b",
        "postgresql://[::1]:5432/shop?user=a@b",
        "postgresql://a:5432,b:5432/shop?user=a@b",
        "abfss://trips@account.dfs.core.windows.net/at=10:00/a@b",
        "s3://bucket/token=eur/trips",
    ],
)
def test_an_address_without_a_secret_is_accepted(address):
    assert Parquet(address).path == address


def test_any_address_is_accepted_or_refused_with_a_message():
    rng, parts = random.Random(0), ["://", *"a1:/@[]?#&;=% \0℀", "token"]
    for _ in range(3_000):
        address = "".join(rng.choices(parts, k=rng.randrange(9)))
        for kind in (Parquet, Iceberg, lambda url: Query(url, "t")):
            with suppress(DefinitionError):
                assert str(kind(f"a://{address}"))
