"""Removes an entity from the files of a training run, and keeps the rows of all others."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from pathlib import Path

import numpy as np
import orjson
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from tondo.app.catalog.key_lineage import KeyVerdict
from tondo.app.governance.erasure.service.keyless_rows import keyless_rows
from tondo.app.governance.erasure.service.raw_messages import texts_with_key
from tondo.app.governance.erasure.service.survey import Survey
from tondo.app.models.runs import ANSWERS_FILE, PREDICTIONS_FILE, SERVED_FEATURES_FILE
from tondo.features.definitions.subject import Subject
from tondo.features.offline.lake import EraseResult
from tondo.features.offline.training_set import erase_from_parquet, read_parquet_schema
from tondo.features.system.files import atomic_write, write_file
from tondo.training.backtest.prediction_file import label_and_score_columns
from tondo.training.rows.spine import LABEL

SPINE_COPIES = (SERVED_FEATURES_FILE, PREDICTIONS_FILE, ANSWERS_FILE)
"""The files of a run that have rows of its spine."""
_MESSAGE_FILES = ("result.json", "error.json")
_QUOTED_PATTERN = re.compile(r"(?<=')[^']+(?=')")


def erase_from_run(survey: Survey, folder: Path, verdict: KeyVerdict) -> Iterator[EraseResult]:
    """Cleans each Parquet file of a run that may have the entity's rows."""
    scope = survey.scope
    family, _ = scope.inventory.run_family_and_projects(folder.name)
    values = scope.model_key_values(family)
    subject = scope.subject.with_key_columns(verdict.erased).with_feature_columns(values)
    origins = scope.copy_tracer.trace_run(folder).origins
    sources = (use.view.source for use in scope.inventory.model_uses(family))
    if subject.columns or origins or any(map(scope.lineage.reads_entity, sources)):
        for path in filter(Path.exists, map(folder.joinpath, _MESSAGE_FILES)):
            _mask_quoted_keys(path, scope.subject)
    for path in sorted(folder.rglob("*.parquet")) if subject.columns or origins else ():
        columns = list(subject.columns)
        rows = list(keyless_rows(survey, origins, path)) if path.name in SPINE_COPIES else []
        if path.name == PREDICTIONS_FILE and (LABEL,) in verdict.erased:
            label, scores = label_and_score_columns(read_parquet_schema(path))
            columns.append((label,))
            _remove_classes(path, scores, scope.subject)
        if path.name == ANSWERS_FILE:
            rows += _answers_with_key(path, scope.subject, is_label=(LABEL,) in verdict.erased)
        yield erase_from_parquet(path, subject.with_key_columns(columns).with_known_rows(rows))


def _mask_quoted_keys(path: Path, subject: Subject) -> None:
    """Replaces the key where a warning or an error quotes it as an example of a column's values."""
    if len(subject.entity.keys) > 1:
        return
    keys = {orjson.dumps(str(key)).decode()[1:-1] for (key,) in subject.keys}
    text = path.read_text(encoding="utf-8")
    masked = _QUOTED_PATTERN.sub(lambda match: "…" if match[0] in keys else match[0], text)
    if masked != text:
        write_file(path, masked.encode())


def _answers_with_key(path: Path, subject: Subject, *, is_label: bool) -> Iterator[pa.Table]:
    """Yields the texts that mention the entity, even in the rows of other entities."""
    table = pq.read_table(path)
    for name in (field.name for field in table.schema if pa.types.is_string(field.type)):
        texts = table.select([name]).drop_null()
        mask = texts_with_key(subject, texts[name].to_pylist())
        if is_label and name.startswith("__"):  # the expected and the generated answers
            mask = pc.or_(mask, subject.with_key_columns([(name,)]).row_mask(texts))
        yield texts.filter(mask)


def _remove_classes(path: Path, columns: Sequence[str], subject: Subject) -> None:
    """Removes the scores of the classes that are named by the key, from every row."""
    subject = subject.with_key_columns([("class",)])

    def without_key(scores: pa.MapArray) -> pa.MapArray:
        is_kept = pc.invert(subject.row_mask(pa.table({"class": scores.keys})))
        counts = np.concatenate([[0], np.cumsum(np.asarray(is_kept))]).astype(np.int32)
        offsets = pa.array(counts[scores.offsets.to_numpy()])
        names, values = scores.keys.filter(is_kept), scores.items.filter(is_kept)
        return pa.MapArray.from_arrays(offsets, names, values, scores.type, mask=scores.is_null())

    schema = read_parquet_schema(path)
    columns = [name for name in columns if pa.types.is_map(schema.field(name).type)]
    if not columns:
        return
    with (
        atomic_write(path, sync=True) as temp_path,
        pq.ParquetFile(path) as file,
        pq.ParquetWriter(temp_path, schema) as writer,
    ):
        for batch in file.iter_batches():
            arrays = [without_key(batch[n]) if n in columns else batch[n] for n in schema.names]
            writer.write_batch(pa.record_batch(arrays, schema=schema))
