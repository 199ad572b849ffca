"""The Spark driver that ``spark.py`` starts. It imports neither Tondo nor Arrow."""

import sys
import traceback
from datetime import UTC
from multiprocessing.connection import Listener
from pathlib import Path

from pyspark.sql import DataFrame, SparkSession, types


def to_plain(value, spark_type):
    """Converts rows to dicts, and PySpark's naive local datetimes to UTC."""
    if value is None:
        return None
    match spark_type:
        case types.StructType():
            pairs = zip(spark_type, value, strict=True)
            return {field.name: to_plain(item, field.dataType) for field, item in pairs}
        case types.ArrayType():
            return [to_plain(item, spark_type.elementType) for item in value]
        case types.MapType():
            return {key: to_plain(item, spark_type.valueType) for key, item in value.items()}
        case types.TimestampType():
            return value.astimezone(UTC)
    return value


def run(code, variables):
    """Runs code, and returns a traceback or its variable ``result``."""
    try:
        exec(code, variables)
        result = variables.get("result")
        if isinstance(result, DataFrame):
            result = [to_plain(row, result.schema) for row in result.collect()]
    except Exception:
        return traceback.format_exc(limit=0)[:3_000], None
    return None, result


def main(address, *settings):
    builder = SparkSession.builder.config(map=dict(each.split("=", 1) for each in settings))
    with builder.getOrCreate() as spark, Listener(address) as listener:
        Path(f"{address}.ready").touch()
        connection = listener.accept()
        while True:
            code, variables = connection.recv()
            connection.send(run(code, {"spark": spark, **variables}))


if __name__ == "__main__":
    main(*sys.argv[1:])
