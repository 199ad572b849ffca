"""Answers every row of a table with a model, on Ray Data and through the gateway."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

import pyarrow as pa

from tondo.app.errors import BadInput, Unavailable
from tondo.app.llm.service.answers import AnswerLog, RowAnswer
from tondo.app.llm.service.gateway_client import LlmClient
from tondo.features.offline.outputs import scratch_beside, write_tables
from tondo.features.reading.files import data_files
from tondo.features.reading.format import Format
from tondo.features.reading.table import WholeFiles
from tondo.genai_gateway.errors import GatewayError

ANSWER, ERROR = "answer", "error"
_ROW = "__row"
_ROWS = 256
# So many texts are embedded by one request.
_TEXTS = 32
_START_S = 600


@dataclass(frozen=True, slots=True)
class RowRequest:
    """The request for each row.

    It calls a stored prompt whose ``variables`` are columns, or sends the text of one ``column`` to
    a model. With ``embeds``, the answers are the embeddings of the texts.
    """

    prompt: str = ""
    version: str = ""
    model: str = ""
    column: str = ""
    variables: tuple[str, ...] = ()
    embeds: bool = False

    def body(self, row: Mapping[str, Any]) -> dict[str, Any]:
        """The chat request for a row."""
        body: dict[str, Any] = {"model": self.model} if self.model else {}
        if self.prompt:
            variables = {name: row[name] for name in self.variables if row.get(name) is not None}
            prompt: dict[str, Any] = {"id": self.prompt, "variables": variables}
            return {**body, "prompt": prompt | ({"version": self.version} if self.version else {})}
        return {**body, "messages": [{"role": "user", "content": str(row[self.column])}]}


def answer_file(
    source: Path,
    out: Path,
    request: RowRequest,
    address: tuple[str, str],
    workers: int,
    at_once: int,
    *,
    here: bool = False,
) -> tuple[int, int]:
    """Writes the source's rows, each with an ``answer`` and an ``error``, to a folder as Parquet.

    Returns the number of rows, and of rows with an error. After an interruption, the same call
    resumes. This process must be connected to Ray, unless all the work is done
    ``here``. Raises BadInput.
    """
    if out.exists():
        raise BadInput(f"{out} already exists", "Choose another folder, or remove it.")
    files = data_files([source])
    rows = WholeFiles.of(files, {}, Format())
    if request.column and request.column not in rows.schema.names:
        raise BadInput(
            f"{source} has no column {request.column}",
            f"Choose from {', '.join(rows.schema.names)}.",
        )
    log = AnswerLog.beside(out, {"request": asdict(request), "rows": _identity(source)})
    known = {row for row, answer in log.answers().items() if not answer.error}
    with scratch_beside(out) as folder:
        path = folder / "rows.parquet"
        left = write_tables(path, _left(rows, known))
        if here or left <= _ROWS:  # a single worker would only take longer to start
            answers = BatchAnswers(request, address, log.folder, workers * at_once)
            for table in _left(rows, known):
                for first in range(0, table.num_rows, _ROWS):
                    answers(table.slice(first, _ROWS))
        else:
            _answer_on_ray(path, left, workers * at_once, (request, address, log.folder))
        whole = folder / "whole"
        whole.mkdir()
        found = log.answers()
        count = write_tables(whole / "answers.parquet", _answered(rows, found, request.embeds))
        whole.rename(out)
    log.remove()
    return count, sum(bool(answer.error) for answer in found.values())


def _answer_on_ray(path: Path, left: int, at_once: int, arguments: tuple[Any, ...]) -> None:
    import ray

    from tondo.features.on_ray.runner import quiet_ray_data

    quiet_ray_data()
    # Each worker waits for many answers at a time, so more than one for each core only cost memory.
    cores = int(ray.cluster_resources().get("CPU", 1))
    workers = max(1, min(cores, at_once, -(-left // _ROWS)))
    # Else the first workers would have finished before the others start.
    ray.data.DataContext.get_current().wait_for_min_actors_s = _START_S
    size = min(_ROWS, -(-left // workers))
    ray.data.read_parquet(str(path)).repartition(-(-left // size)).map_batches(
        BatchAnswers,
        fn_constructor_args=(*arguments, at_once // workers),
        batch_size=None,
        batch_format="pyarrow",
        compute=ray.data.ActorPoolStrategy(size=workers, max_tasks_in_flight_per_actor=1),
        num_cpus=0.1,
    ).materialize()


def _identity(source: Path) -> list[Any]:
    """What tells whether a file or folder is still the same."""
    files = sorted(path for path in [source, *source.rglob("*")] if path.is_file())
    return [(str(f.absolute()), f.stat().st_size, f.stat().st_mtime_ns) for f in files]


def _numbered(rows: WholeFiles) -> Iterator[pa.Table]:
    first = 0
    for table in rows.tables():
        yield table.append_column(_ROW, pa.array(range(first, first + table.num_rows), pa.int64()))
        first += table.num_rows


def _left(rows: WholeFiles, known: set[int]) -> Iterator[pa.Table]:
    """The rows without an answer, with their numbers."""
    for table in _numbered(rows):
        mask = pa.array([number not in known for number in table[_ROW].to_pylist()], pa.bool_())
        yield table.filter(mask)


def _answered(
    rows: WholeFiles, answers: Mapping[int, RowAnswer], embeds: bool
) -> Iterator[pa.Table]:
    kind = pa.list_(pa.float32()) if embeds else pa.string()
    for table in _numbered(rows):
        found = [answers[number] for number in table[_ROW].to_pylist()]
        yield _with_answers(table.drop_columns([_ROW]), found, kind)


def _with_answers(table: pa.Table, answers: list[RowAnswer], kind: pa.DataType) -> pa.Table:
    table = table.append_column(ANSWER, pa.array([each.answer for each in answers], kind))
    return table.append_column(ERROR, pa.array([each.error for each in answers], pa.string()))


class BatchAnswers:
    """Answers batches of rows, ``at_once`` requests at a time, and logs each answer as it comes."""

    def __init__(
        self, request: RowRequest, address: tuple[str, str], log: Path, at_once: int
    ) -> None:
        self._request = request
        self._address = address
        self._at_once = at_once
        self._log = AnswerLog(log)

    def __call__(self, batch: pa.Table) -> pa.Table:
        """The numbers of the rows, whose answers are in the log."""
        asyncio.run(self._answer(batch.to_pylist()))
        return batch.select([_ROW])

    async def _answer(self, rows: list[dict[str, Any]]) -> None:
        gate, size = asyncio.Semaphore(self._at_once), _TEXTS if self._request.embeds else 1
        async with LlmClient(*self._address) as client:

            async def some(rows: list[dict[str, Any]]) -> None:
                async with gate:
                    try:
                        answers = [RowAnswer(each) for each in await self._ask(client, rows)]
                    except (GatewayError, Unavailable) as error:
                        # The answers to other rows have been paid for, and must not be lost.
                        answers = [RowAnswer(error=error.what)] * len(rows)
                if len(rows) > 1 and answers[0].error:
                    # One of the texts may be the reason.
                    await asyncio.gather(*(some([row]) for row in rows))
                    return
                for row, answer in zip(rows, answers, strict=True):
                    self._log.add(row[_ROW], answer)

            parts = (rows[first : first + size] for first in range(0, len(rows), size))
            await asyncio.gather(*map(some, parts))

    async def _ask(self, client: LlmClient, rows: list[dict[str, Any]]) -> list[Any]:
        request = self._request
        if not request.embeds:
            return [await client.ask(request.body(row)) for row in rows]
        return await client.embed(request.model, [str(row[request.column]) for row in rows])
