"""NDJSON streaming: predictions are sent as rows arrive, and invalid rows fail individually.

Each request line is one row in the native format. Each response line contains a row number and that
row's prediction or error. Rows are processed in small batches to bound memory use. Each batch
passes admission control, so the stream pauses under overload.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping, Sequence
from itertools import groupby
from typing import Any, NamedTuple

import orjson

from tondo.features.durations import SECOND
from tondo.features.errors import BadInput, DeadlinePassed
from tondo.features.system.deadline import NO_DEADLINE, Deadline
from tondo.serving.admission.admission import TIMEOUT, Admitted, headers_of
from tondo.serving.errors import ModelQueueFull, Overloaded
from tondo.serving.handler import RequestHandler
from tondo.serving.inputs.body import K_HINT, Request, parse_json, read_request
from tondo.serving.inputs.call import Call, ServedOperation
from tondo.serving.inputs.json_limits import check_json_depth
from tondo.serving.predictor import Predictor
from tondo.serving.web.problem import error_message_and_hint, error_status
from tondo.serving.web.request_body import Message, Receive, iter_body_chunks

NDJSON = b"application/x-ndjson"
MAX_LINE_BYTES = 1024 * 1024
MAX_STREAMS = 64
_BATCH_SIZE = 64
_ADMISSION_TIMEOUT = 30 * SECOND
"""How long a stream waits for admission before it ends with an error."""
_ROW_FIELDS = {"predicted_classes": "predicted_class", "forecast_times": "forecast_time"}
_RETRY_DELAY_S = 0.05
_IDLE_S = 60.0
"""The idle timeout after which a stream is closed."""

Send = Callable[[Message], Awaitable[None]]
ResponseLine = Mapping[str, object]


class NumberedRow(NamedTuple):
    """A single-row request and its line number in the stream."""

    number: int
    request: Request


class NdjsonStreamHandler:
    """Serves NDJSON streams, yielding between batches so that other requests can run."""

    def __init__(self, handler: RequestHandler) -> None:
        self._handler = handler
        self._batch_lock = asyncio.Lock()
        self._open_stream_count = 0

    async def serve(self, call: Call, receive: Receive, send: Send) -> None:
        """Streams one response line per request row, with status 200.

        Raises UnknownModel or Overloaded before the response starts.
        """
        self._handler.check_key(call)
        if call.headers.get(b"content-encoding", b"identity").lower() != b"identity":
            raise BadInput(
                "NDJSON streams must not be compressed",
                "Disable compression, or send the rows as a single JSON body.",
            )
        stream = _NdjsonStream(self._handler, call, self._batch_lock)
        await self._handler.predictor.answered(call.answer)
        if self._open_stream_count >= MAX_STREAMS:
            raise Overloaded(f"too many open streams (limit: {MAX_STREAMS})", "Try again shortly.")
        headers = [(b"content-type", NDJSON), (b"x-request-id", call.id.encode("latin-1"))]
        self._open_stream_count += 1
        try:
            await send({"type": "http.response.start", "status": 200, "headers": headers})
            async for lines in stream.answers(
                iter_body_chunks(lambda: stream.wait_for_client(receive()))
            ):
                body = {"type": "http.response.body", "body": lines, "more_body": True}
                try:
                    await stream.wait_for_client(send(body))
                except DeadlinePassed:
                    return  # the client does not read, so it cannot receive an error either
            await send({"type": "http.response.body", "body": b""})
        finally:
            self._open_stream_count -= 1


def _check_model(predictor: Predictor, call: Call) -> None:
    """Raises UnknownModel if the model is not served and has no fallback."""
    name = call.arguments["model"]
    if not predictor.has_fallback(name):
        predictor.model(name)


PREDICT_LINES_OPERATION = ServedOperation("predict_lines", _check_model)


class _NdjsonStream:
    """An NDJSON stream whose rows are admitted and scored in batches.

    The client's deadline covers the whole stream; the model's deadline applies per batch. Raises
    Overloaded if the stream is not admitted.
    """

    def __init__(self, handler: RequestHandler, call: Call, batch_lock: asyncio.Lock) -> None:
        self._handler = handler
        self._call = call
        self._batch_lock = batch_lock
        self._model = call.arguments["model"]
        timeout = call.headers.get(TIMEOUT)
        admitted_request = handler.admission.enter(
            call.path, {} if timeout is None else {TIMEOUT: timeout}
        )
        self._deadline: Deadline = NO_DEADLINE if timeout is None else admitted_request

    async def wait_for_client[T](self, awaitable: Awaitable[T]) -> T:
        """Awaits a client read or write. Raises DeadlinePassed on timeout."""
        try:
            async with asyncio.timeout(min(self._deadline.left() / SECOND, _IDLE_S)):
                return await awaitable
        except TimeoutError:
            self._deadline.check()
            raise DeadlinePassed(
                f"the client was idle for {_IDLE_S:g} s",
                "Open the stream only when rows are ready to send.",
            ) from None

    async def answers(self, parts: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        """Yields response lines. A fatal error is reported in the last line."""
        offset = 0
        try:
            async for lines in _split_lines(parts):
                for start in range(0, len(lines), _BATCH_SIZE):
                    group = lines[start : start + _BATCH_SIZE]
                    # The turn ends before the work, so that loading a model does not block other
                    # streams.
                    async with self._batch_lock:
                        await asyncio.sleep(0)
                    responses = await self._process_lines(group, offset)
                    offset += len(group)
                    yield b"".join(map(_encode_line, responses))
        except Exception as error:
            yield _encode_line({**_error_line(offset, error, self._call.id), "ends_stream": True})

    async def _process_lines(self, lines: Sequence[bytes], offset: int) -> list[ResponseLine]:
        """Returns the response lines for a group of lines, numbered from ``offset``."""
        responses: dict[int, ResponseLine] = {}
        clock, group_size = self._handler.predictor.clock, len(lines)
        progress_at, batch_headers = clock.now(), self._batch_headers(0)
        try:
            while pending := [
                item for item in enumerate(lines, offset) if item[0] not in responses
            ]:
                try:
                    await self._process_group(dict(pending[:group_size]), responses)
                    progress_at = clock.now()
                except ModelQueueFull:
                    if clock.now() - progress_at >= _ADMISSION_TIMEOUT:
                        raise
                    group_size = max(group_size // 2, 1)  # fewer rows fit into a busy queue sooner
                    await asyncio.sleep(_RETRY_DELAY_S)
        except Exception as error:
            # The client chooses a stream's length and pace, so only the time that was left for
            # this batch shows whether we were late.
            status, admission = error_status(error)[0], self._handler.admission
            is_our_fault = admission.is_at_fault(self._call.path, status, batch_headers)
            self._handler.failed(self._call, error, is_our_fault)
            raise
        return [responses[line_number] for line_number in sorted(responses)]

    async def _process_group(
        self, lines: Mapping[int, bytes], responses: dict[int, ResponseLine]
    ) -> None:
        """Admits numbered lines as one request, and adds their response lines to ``responses``."""
        rows: list[NumberedRow] = []
        self._handler.check_key(self._call)  # a stream can outlast its key, or a follower's lease
        with await self._admit(sum(map(len, lines.values()))) as admitted_request:
            for line_number, line in lines.items():
                try:
                    rows.append(NumberedRow(line_number, _parse_line(line)))
                except BadInput as error:
                    responses[line_number] = _error_line(line_number, error)
            for row_group in _group_by_timestamp(rows):
                await self._predict(admitted_request, row_group, responses)

    def _batch_headers(self, size: int) -> dict[bytes, bytes]:
        """Returns the headers of a request that stands for a batch, with the time that is left."""
        return headers_of(size, None if self._deadline is NO_DEADLINE else self._deadline.left())

    async def _admit(self, size: int) -> Admitted:
        """Waits for admission of a ``size``-byte batch. Raises Overloaded or DeadlinePassed."""
        self._deadline.check()
        clock = self._handler.predictor.clock
        retry_deadline = clock.now() + _ADMISSION_TIMEOUT
        while True:
            try:
                return await self._handler.admission.admit(
                    self._call.path, self._batch_headers(size)
                )
            except Overloaded:
                if clock.now() >= retry_deadline:
                    raise
            await asyncio.sleep(_RETRY_DELAY_S)

    async def _predict(
        self,
        admitted_request: Admitted,
        rows: Sequence[NumberedRow],
        responses: dict[int, ResponseLine],
    ) -> None:
        """Adds the rows' lines to ``responses``, retrying row by row if any row is invalid.

        Each retry waits for the model to load separately, so completed rows are not scored again.
        """
        offset, timestamp = rows[0].number, rows[0].request.at
        batch = Request(tuple(row for _, request in rows for row in request.rows), timestamp)
        request_id = f"{self._call.id}-{offset}"
        try:
            response: dict[str, Any] = await admitted_request.run_when_loaded(
                self._handler.predictor,
                lambda predictor: predictor.predict(self._model, batch, request_id),
            )
        except BadInput as error:
            if len(rows) == 1:
                responses[offset] = _error_line(offset, error)
                return
            for row in rows:
                await self._predict(admitted_request, [row], responses)
            return
        common_fields = {"version": response["model"]["version"]}
        if response["degradation"]["level"]:
            common_fields["degradation"] = response["degradation"]
        if "made_at" in response:
            common_fields["made_at"] = response["made_at"]
        row_ids = [request_id, *(f"{request_id}/{i}" for i in range(1, len(rows)))]  # as in the log
        lines: dict[int, dict[str, object]] = {
            row.number: {
                "row": row.number,
                "prediction": score,
                **common_fields,
                "request_id": row_id,
            }
            for row, score, row_id in zip(rows, response["predictions"], row_ids, strict=True)
        }
        for plural, name in _ROW_FIELDS.items():
            for line, value in zip(lines.values(), response.get(plural, ()), strict=False):
                line[name] = value
        responses.update(lines)


async def _split_lines(chunks: AsyncIterator[bytes]) -> AsyncIterator[list[bytes]]:
    """Splits body chunks into complete lines. Raises BadInput if a line is too long."""
    partial_line = b""
    async for chunk in chunks:
        *lines, partial_line = (partial_line + chunk).split(b"\n")
        if len(partial_line) > MAX_LINE_BYTES or any(len(line) > MAX_LINE_BYTES for line in lines):
            raise BadInput(
                f"NDJSON line exceeds {MAX_LINE_BYTES:,} bytes", "Send one row per line."
            )
        yield lines
    yield [partial_line] if partial_line.strip() else []


def _parse_line(line: bytes) -> Request:
    check_json_depth(line)
    request = read_request(parse_json(line))
    if request.k:
        raise BadInput('an NDJSON stream does not accept "k"', K_HINT)
    if len(request.rows) > 1:
        raise BadInput("each line must contain exactly one row", "Send one row per line.")
    return request


def _group_by_timestamp(rows: Sequence[NumberedRow]) -> Iterator[list[NumberedRow]]:
    """Groups consecutive rows with the same time, which are scored and logged together."""

    def group_key(index: int) -> tuple[int | None, int]:
        row = rows[index]
        return row.request.at, row.number - index

    for _, indexes in groupby(range(len(rows)), group_key):
        yield [rows[index] for index in indexes]


def _encode_line(response: ResponseLine) -> bytes:
    return orjson.dumps(response, option=orjson.OPT_APPEND_NEWLINE)


def _error_line(row: int, error: Exception, request_id: str = "") -> ResponseLine:
    message, hint = error_message_and_hint(error, request_id)
    return {"row": row, "status": error_status(error)[0], "detail": message, "hint": hint}
