"""Runs a model on every row of a table, using Ray Data and the gateway."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

from tondo.app.errors import BadInput, Unavailable
from tondo.app.serving.llm.service.gateway_client import LlmClient
from tondo.app.serving.llm.service.responses import ResponseLog, RowResponse
from tondo.features.offline.outputs import sibling_scratch_dir, write_tables
from tondo.features.reading.files import list_data_files
from tondo.features.reading.format import Format
from tondo.features.reading.table import MultiFileTable
from tondo.genai_gateway.errors import GatewayError

ANSWER, ERROR_COLUMN, FINISH_COLUMN = "answer", "error", "answer_finish_reason"
_INCOMPLETE_REASONS = ("length", "content_filter")
_ROW_NUMBER_COLUMN = "__row"
_BATCH_SIZE = 256
# The number of inputs per embedding request.
_EMBEDDING_BATCH_SIZE = 32
_STARTUP_TIMEOUT_S = 600


@dataclass(frozen=True, slots=True)
class RowRequest:
    """Describes how to build an LLM request from each input row.

    The request either renders a stored prompt, reading ``variables`` from the row's columns, or
    sends one ``column`` directly to a model. If ``embeds`` is true, it requests embeddings instead.
    """

    prompt: str = ""
    version: str = ""
    model: str = ""
    column: str = ""
    variables: tuple[str, ...] = ()
    embeds: bool = False

    def body(self, row: Mapping[str, Any]) -> dict[str, Any]:
        """Builds the chat request body for a row."""
        body: dict[str, Any] = {"model": self.model} if self.model else {}
        if self.prompt:
            variables = {name: row[name] for name in self.variables if row.get(name) is not None}
            prompt: dict[str, Any] = {"id": self.prompt, "variables": variables}
            return {**body, "prompt": prompt | ({"version": self.version} if self.version else {})}
        return {**body, "messages": [{"role": "user", "content": str(row[self.column])}]}


def run_llm_batch(
    source: Path,
    out: Path,
    request: RowRequest,
    address: tuple[str, str],
    workers: int,
    concurrency: int,
    *,
    here: bool = False,
) -> tuple[int, int]:
    """Runs a model on every input row and writes the results to ``out`` as Parquet.

    The output adds ``answer`` and ``error`` columns, and a chat's finish reason. Returns the total
    and failed row counts. Repeat the call to resume after an interruption. Requires a Ray
    connection unless ``here`` is true.

    Raises BadInput if ``out`` exists or the input is invalid.
    """
    if out.exists():
        raise BadInput(
            f"output folder {out} already exists", "Choose another folder, or remove it."
        )
    files = list_data_files([source])
    rows = MultiFileTable.from_files(files, {}, Format())
    if request.column and request.column not in rows.schema.names:
        raise BadInput(
            f"{source} has no column {request.column}",
            f"Choose from {', '.join(rows.schema.names)}.",
        )
    log = ResponseLog.for_output(out, {"request": asdict(request), "rows": _fingerprint(source)})
    completed_rows = {row for row, response in log.answers().items() if not response.error}
    with sibling_scratch_dir(out) as folder:
        path = folder / "rows.parquet"
        pending_count = write_tables(path, _pending_rows(rows, completed_rows))
        if here or pending_count <= _BATCH_SIZE:  # small batches don't justify starting an actor
            worker = LlmBatchWorker(request, address, log.folder, workers * concurrency)
            for table in _pending_rows(rows, completed_rows):
                for start in range(0, table.num_rows, _BATCH_SIZE):
                    worker(table.slice(start, _BATCH_SIZE))
        else:
            _run_on_ray(path, pending_count, workers * concurrency, (request, address, log.folder))
        staging_dir = folder / "whole"
        staging_dir.mkdir()
        responses = log.answers()
        count = write_tables(
            staging_dir / "answers.parquet", _output_tables(rows, responses, request.embeds)
        )
        staging_dir.rename(out)
    log.remove()
    return count, sum(bool(response.error) for response in responses.values())


def count_incomplete_answers(out: Path) -> int:
    """Returns how many of a chat batch's answers were cut off by a limit or a provider's filter."""
    reasons = pq.read_table(out, columns=[FINISH_COLUMN])[FINISH_COLUMN].to_pylist()
    return sum(reason in _INCOMPLETE_REASONS for reason in reasons)


def _run_on_ray(path: Path, row_count: int, concurrency: int, arguments: tuple[Any, ...]) -> None:
    import ray

    from tondo.features.on_ray.runner import silence_ray_data

    silence_ray_data()
    # Workers send requests concurrently, so more than one per core only wastes memory.
    cores = int(ray.cluster_resources().get("CPU", 1))
    workers = max(1, min(cores, concurrency, -(-row_count // _BATCH_SIZE)))
    # Otherwise the first workers would finish before the others start.
    ray.data.DataContext.get_current().wait_for_min_actors_s = _STARTUP_TIMEOUT_S
    size = min(_BATCH_SIZE, -(-row_count // workers))
    # For even one file, read_parquet would start 32 actors to read footers.
    blocks = ray.data.from_arrow(pq.read_table(path)).repartition(-(-row_count // size))
    outcomes = blocks.map_batches(
        _RayBatchWorker,
        fn_constructor_args=(*arguments, concurrency // workers),
        batch_size=None,
        batch_format="pyarrow",
        compute=ray.data.ActorPoolStrategy(size=workers, max_tasks_in_flight_per_actor=1),
        num_cpus=0.1,
    )
    for outcome in outcomes.iter_rows():
        if outcome["error"]:
            raise BadInput(outcome["error"], outcome["hint"])


def _fingerprint(source: Path) -> list[Any]:
    """Returns file paths, sizes and modification times, to detect changed input."""
    files = sorted(path for path in [source, *source.rglob("*")] if path.is_file())
    return [(str(f.absolute()), f.stat().st_size, f.stat().st_mtime_ns) for f in files]


def _add_row_numbers(rows: MultiFileTable) -> Iterator[pa.Table]:
    start = 0
    for table in rows.tables():
        yield table.append_column(
            _ROW_NUMBER_COLUMN, pa.array(range(start, start + table.num_rows), pa.int64())
        )
        start += table.num_rows


def _pending_rows(rows: MultiFileTable, completed_rows: set[int]) -> Iterator[pa.Table]:
    """Yields the rows that still need a response, with their row numbers."""
    for table in _add_row_numbers(rows):
        mask = pa.array(
            [number not in completed_rows for number in table[_ROW_NUMBER_COLUMN].to_pylist()],
            pa.bool_(),
        )
        yield table.filter(mask)


def _output_tables(
    rows: MultiFileTable, responses_by_row: Mapping[int, RowResponse], is_embedding: bool
) -> Iterator[pa.Table]:
    output_type = pa.list_(pa.float32()) if is_embedding else pa.string()
    for table in _add_row_numbers(rows):
        responses = [responses_by_row[number] for number in table[_ROW_NUMBER_COLUMN].to_pylist()]
        table = _append_responses(table.drop_columns([_ROW_NUMBER_COLUMN]), responses, output_type)
        reasons = pa.array([each.finish_reason for each in responses], pa.string())
        yield table if is_embedding else table.append_column(FINISH_COLUMN, reasons)


def _append_responses(
    table: pa.Table, responses: list[RowResponse], output_type: pa.DataType
) -> pa.Table:
    table = table.append_column(ANSWER, pa.array([each.answer for each in responses], output_type))
    return table.append_column(
        ERROR_COLUMN, pa.array([each.error for each in responses], pa.string())
    )


class LlmBatchWorker:
    """Sends rows to the gateway with bounded concurrency and logs each response."""

    def __init__(
        self, request: RowRequest, address: tuple[str, str], log_dir: Path, concurrency: int
    ) -> None:
        self._request = request
        self._address = address
        self._concurrency = concurrency
        self._log = ResponseLog(log_dir)

    def __call__(self, batch: pa.Table) -> pa.Table:
        """Logs a response for each row and returns the row numbers."""
        asyncio.run(self._process_rows(batch.to_pylist()))
        return batch.select([_ROW_NUMBER_COLUMN])

    async def _process_rows(self, rows: list[dict[str, Any]]) -> None:
        semaphore, chunk_size = (
            asyncio.Semaphore(self._concurrency),
            _EMBEDDING_BATCH_SIZE if self._request.embeds else 1,
        )
        async with LlmClient(*self._address) as client:

            async def process_chunk(rows: list[dict[str, Any]]) -> None:
                async with semaphore:
                    try:
                        responses = await self._send(client, rows)
                    except (GatewayError, Unavailable) as error:
                        # Other rows' responses have been paid for, and must not be lost.
                        responses = [RowResponse(error=error.what)] * len(rows)
                if len(rows) > 1 and responses[0].error:
                    # A single bad input can fail the request, so retry row by row.
                    await asyncio.gather(*(process_chunk([row]) for row in rows))
                    return
                for row, response in zip(rows, responses, strict=True):
                    self._log.add(row[_ROW_NUMBER_COLUMN], response)

            chunks = (rows[start : start + chunk_size] for start in range(0, len(rows), chunk_size))
            await asyncio.gather(*map(process_chunk, chunks))

    async def _send(self, client: LlmClient, rows: list[dict[str, Any]]) -> list[RowResponse]:
        request = self._request
        if not request.embeds:
            completions = [await client.complete(request.body(row)) for row in rows]
            return [RowResponse(text, finish_reason=reason) for text, reason in completions]
        vectors = await client.embed(request.model, [str(row[request.column]) for row in rows])
        return [RowResponse(vector) for vector in vectors]


class _RayBatchWorker(LlmBatchWorker):
    """Returns the error that ends a batch, which Ray would bury in a traceback."""

    def __call__(self, batch: pa.Table) -> pa.Table:
        try:
            super().__call__(batch)
        except BadInput as error:
            return pa.table({"error": [error.what], "hint": [error.hint]})
        return pa.table({"error": [""], "hint": [""]})
