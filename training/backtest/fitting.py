"""Trains the folds of a backtest, or loads them from the step cache."""

from __future__ import annotations

import shutil
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace

import pyarrow as pa
import pyarrow.parquet as pq

from tondo.features.errors import BadInput, DamagedData
from tondo.features.findings import Finding
from tondo.features.system.project_folders import find_import_roots
from tondo.training.backtest.fold_model import FoldModel
from tondo.training.backtest.folds import Fold, select_rows
from tondo.training.caching.keys import (
    digest_with_environment,
    frame_digest,
    model_for_step,
    serialize_definition,
)
from tondo.training.canvas import STEPS
from tondo.training.progress import ignore_progress
from tondo.training.stepping import CacheContext
from tondo.training.steps import RunContext

_ROW_GROUP_ROWS = 1 << 14
"""Small row groups let each split read only its own part of a fold's file."""


@dataclass(frozen=True, slots=True)
class FoldWorkers:
    """Trains up to ``capacity`` folds at once. ``submit`` returns a function that awaits one."""

    submit: Callable[[RunContext], Callable[[], FoldModel]]
    capacity: int = 1


@dataclass(slots=True, eq=False)
class FoldFitter:
    """Gives each fold a file with only its own rows, so not even a custom step can see others.

    A fold is cached by the content of that file, the model's definition, its code and the
    environment. It is therefore never stale, and survives the arrival of later data.
    """

    context: RunContext
    rows: pa.Table
    workers: FoldWorkers
    caching: CacheContext | None
    cached_count: int = 0
    warnings: list[Finding] = field(default_factory=list)

    def fit(self, folds: Sequence[Fold]) -> Iterator[FoldModel | None]:
        """Yields each fold's model in order, or None if it cannot be trained."""
        pending = deque[Callable[[], FoldModel | None]]()
        for index, fold in enumerate(folds):
            pending.append(self._start(index, fold))
            if len(pending) >= self.workers.capacity:
                yield pending.popleft()()
        while pending:
            yield pending.popleft()()

    def _start(self, index: int, fold: Fold) -> Callable[[], FoldModel | None]:
        if fold.problem:
            return lambda: None
        context = self._write_frame(index, fold)
        key = self._cache_key(context)
        if (cached_model := self._load(key)) is not None:
            self.cached_count += 1
            shutil.rmtree(context.folder)
            return lambda: cached_model
        wait = self.workers.submit(context)

        def finish() -> FoldModel:
            model = wait()
            self._save(key, model)
            shutil.rmtree(context.folder)
            return model

        return finish

    def _write_frame(self, index: int, fold: Fold) -> RunContext:
        folder = self.context.folder / f"fold-{index}"
        folder.mkdir()
        path = folder / "rows.tmp"
        options = {"compression": "none", "use_dictionary": False, "write_statistics": False}
        # The file's digest is in the cache key. Arrow's format renames the entries of maps, so rows
        # from a cached join would otherwise give another file than the same rows from a new one.
        schema = pa.ipc.read_schema(self.rows.schema.serialize())
        with pq.ParquetWriter(path, schema, **options) as writer:
            indexes = fold.row_indexes()
            for start in range(0, len(indexes), _ROW_GROUP_ROWS):
                part = select_rows(self.rows, indexes[start : start + _ROW_GROUP_ROWS])
                writer.write_table(part.combine_chunks())
        return replace(
            self.context,
            model=fold.model,
            frame=replace(self.context.frame, paths=(path.rename(folder / "rows.parquet"),)),
            run_id=f"{self.context.run_id}-{index}",  # checkpoints are kept by run id
            folder=folder,
            report=ignore_progress,
        )

    def _cache_key(self, context: RunContext) -> str:
        if self.caching is None:
            self._warn("training.cache_bytes is 0")
            return ""
        codes = [self.caching.project.code(context.model, step) for step in STEPS]
        if any(code.reads_outside for code in codes):
            return ""
        names = {name for code in codes for name in code.names}
        try:
            definition = serialize_definition(model_for_step("train", context.model, names))
        except BadInput as error:
            self._warn(error.what)
            return ""
        code_digests = [code.digest for code in codes]
        return digest_with_environment(
            "fold", definition, code_digests, frame_digest(context.frame)
        )

    def _load(self, key: str) -> FoldModel | None:
        with suppress(DamagedData):  # the cache has removed the entry
            if self.caching and key and (entry := self.caching.cache.get(key, self.context.folder)):
                model: FoldModel = entry.value
                project = find_import_roots(self.caching.project.file)[1]
                return None if model.files and model.files.have_changed(project) else model
        return None

    def _save(self, key: str, model: FoldModel) -> None:
        try:
            if self.caching and key:
                self.caching.cache.put(key, model, self.context.model.family)
        except OSError as error:
            self._warn(str(error))

    def _warn(self, reason: str) -> None:
        self.warnings = [
            Finding(
                "not-cached",
                f"Folds are not cached, so an interrupted backtest starts over: {reason}.",
            )
        ]
