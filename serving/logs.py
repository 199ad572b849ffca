"""Structured logging: one JSON object per line, tagged with the current request's IDs."""

from __future__ import annotations

import logging
import sys
import traceback
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar

import orjson

CorrelationIds = Mapping[str, str]
"""``request_id``, and the W3C ``traceparent`` if the request is traced."""
REQUEST_ID = ContextVar("request_id", default="")
TRACEPARENT = ContextVar("traceparent", default="")


def current_ids() -> dict[str, str]:
    """Returns the current request ID and trace parent, where set."""
    ids = {"request_id": REQUEST_ID.get(), "traceparent": TRACEPARENT.get()}
    return {name: value for name, value in ids.items() if value}


@contextmanager
def request_context(ids: CorrelationIds) -> Iterator[None]:
    """Tags log lines with the IDs of a request forwarded from another process."""
    request_token = REQUEST_ID.set(ids.get("request_id", ""))
    trace_token = TRACEPARENT.set(ids.get("traceparent", ""))
    try:
        yield
    finally:
        REQUEST_ID.reset(request_token)
        TRACEPARENT.reset(trace_token)


_STANDARD_FIELDS = frozenset(vars(logging.makeLogRecord({}))) | {"message", "asctime", "taskName"}


_process_fields: dict[str, str] = {}


def add_log_fields(**fields: str) -> None:
    """Adds fields, such as a stream name, to every log line from this process."""
    _process_fields.update(fields)


class JsonFormatter(logging.Formatter):
    """Formats a record as one line of JSON: time, level, logger, message, and additional fields."""

    def format(self, record: logging.LogRecord) -> str:
        """Formats a log record as one line of JSON."""
        line = {
            "time": round(record.created, 6),
            "level": record.levelname,
            "logger": record.name,
            "message": record.getMessage(),
            **_process_fields,
            **current_ids(),
            **{name: value for name, value in vars(record).items() if _is_extra_field(name)},
        }
        if record.exc_info:
            line["error"] = "".join(traceback.format_exception(*record.exc_info))
        return orjson.dumps(line, default=str).decode()


def _is_extra_field(name: str) -> bool:
    """Whether a record field was added by the caller, rather than by logging or Ray."""
    return name not in _STANDARD_FIELDS and not name.startswith("_")


def log_as_json(logger: logging.Logger) -> None:
    """Sends a logger's warnings and errors to stderr as JSON. Idempotent."""
    if any(isinstance(handler.formatter, JsonFormatter) for handler in logger.handlers):
        return
    # Serve replaces sys.stderr in its replicas, and drops what is written to that.
    handler = logging.StreamHandler(sys.__stderr__)
    handler.setFormatter(JsonFormatter())
    logger.addHandler(handler)
    logger.setLevel(logging.WARNING)
    logger.propagate = False
