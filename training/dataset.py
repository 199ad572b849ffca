"""Splits a joined training frame by time into matrices and labels."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from hashlib import blake2b
from itertools import pairwise
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from tondo.features.definitions.plan import ServicePlan
from tondo.features.errors import BadInput
from tondo.features.offline.retrieval.splits import is_in_split
from tondo.features.values.naming import did_you_mean
from tondo.training.canvas import CanvasModel
from tondo.training.errors import NoRows
from tondo.training.package import MatrixColumn, Package, compile_table, matrix_columns
from tondo.training.package.answer import PROBABILITY, Answer
from tondo.training.package.arrays import Floats, Ints, Matrix
from tondo.training.package.columns import (
    MAX_CATEGORIES,
    MAX_EMBEDDING_KEYS,
    PrepareTable,
    input_names,
    matrix_dtype,
    token_columns,
)
from tondo.training.package.manifest import serialize_column
from tondo.training.package.own_code.values import (
    build_model_frame,
    large_integer_columns,
    unexpanded_columns,
)
from tondo.training.partitions.column import with_partition_column
from tondo.training.results import InheritedRows
from tondo.training.rows.frame_files import Mask, read_selected_rows, read_selections
from tondo.training.rows.groups import group_ids, retrieved_mask
from tondo.training.rows.spilling import collect_array
from tondo.training.rows.spine import KNOWN_AT, LABEL
from tondo.training.rows.times import times_to_micros
from tondo.training.rows.weights import WEIGHT, row_weights
from tondo.training.splits import RollingSplit
from tondo.training.trainers.modules.columns import module_columns
from tondo.training.trainers.pretrained import pretrained_file
from tondo.training.trainers.settings import resolve_network_settings
from tondo.training.warm_start.encoding import inherit_answer, inherit_columns
from tondo.training.warm_start.inherited_rows import inherited_mask
from tondo.training.warm_start.parent import FROM_SCRATCH_HINT, Parent

GROUP_COLUMN = "__group"
"""The name of the ranking group column in a split file."""
MAX_CLASSES = 1_000
MIN_UNSEEN_ROWS = 30
"""The fewest rows that measure a model, once those that it has learned are left out."""
PART_VALUES = 1 << 23
"""The maximum number of values per row group, so that trainers can stream a split's file."""


@dataclass(frozen=True, slots=True, eq=False)
class TrainingFrame:
    """The stored output of a point-in-time join, with its service plan and provenance.

    ``record`` contains the training set's ``id`` and the lake ``snapshots`` by table.
    If ``is_refit`` is set, the frame is being read again to refit a tested model on all rows.
    ``parent`` is the model that a warm start continues, and ``inherited`` the rows that it knows.
    A refit has ``partition_rounds``: the tested model's partitions, with their best rounds.
    """

    plan: ServicePlan
    paths: tuple[Path, ...]
    record: Mapping[str, Any]
    is_refit: bool = False
    parent: Parent | None = None
    inherited: tuple[InheritedRows, ...] = ()
    partition_rounds: Mapping[str, int] | None = None

    def parent_of(self, model: CanvasModel) -> Parent | None:
        """Returns what a model continues. A baseline or a variant only shares its test rows."""
        if self.parent is None or not model.start_from:
            return None
        return self.parent.refit if self.is_refit and self.parent.refit else self.parent


@dataclass(frozen=True, slots=True, eq=False)
class Split:
    """A training, validation or test split, with its table, feature matrix and labels.

    ``label`` has shape (rows,), or (rows, targets) for a multi-target model. Classes are encoded as
    indexes, negative for classes unseen in training. Retrieval items are encoded as hashes.
    ``group`` contains each row's ranking group ID, or is None if the spine has no group.
    A large ``table`` or ``matrix`` is memory-mapped from a temporary file.
    """

    table: pa.Table
    matrix: Matrix
    label: Floats
    group: Ints | None = None

    @property
    def weight(self) -> Floats | None:
        """Each row's weight from ``Spine(weight=…)``, or None if all rows count the same."""
        return row_weights(self.table)

    def take(self, rows: Ints) -> Split:
        """Returns some of the rows."""
        group = None if self.group is None else self.group[rows]
        return Split(self.table.take(rows), self.matrix[rows], self.label[rows], group)

    def learnable(self) -> Split:
        """Omits the items that a recommender did not retrieve, and lists without a relevant one."""
        if (mask := retrieved_mask(self.table)) is None or self.group is None:
            return self
        if (mask := mask & np.isin(self.group, self.group[mask & (self.label > 0)])).all():
            return self
        return Split(self.table.filter(mask), self.matrix[mask], self.label[mask], self.group[mask])


@dataclass(frozen=True, slots=True, eq=False)
class Dataset:
    """The training, validation and test splits, with their columns and the model's output type.

    ``unlabelled`` counts the rows dropped for having no label, and ``outside`` the rows outside all
    periods. ``inputs`` are the unencoded columns, which custom models read. ``inherited`` counts
    the rows left out of the test split because a warm start's parent has learned them.
    """

    plan: ServicePlan
    columns: tuple[MatrixColumn, ...]
    train: Split
    validate: Split
    test: Split
    unlabelled: int
    outside: int
    answer: Answer = PROBABILITY
    inputs: tuple[MatrixColumn, ...] = ()
    inherited: int = 0

    def splits(self) -> dict[str, Split]:
        """Returns the splits by name, in chronological order."""
        return {"train": self.train, "validate": self.validate, "test": self.test}

    def frame(self, part: str) -> Any:
        """Returns a split as a data frame, in the form that a ``custom_model`` class receives.

        Numbers and bools are floats, and missing values are NaN. A column with integers beyond
        2**53 is ``Int64``, which keeps them exact.
        """
        return build_model_frame(self.plan, self.inputs, self._table(part), self.exact_columns())

    def float_frame(self, part: str) -> Any:
        """Like ``frame``, but all numbers are floats, as a scikit-learn estimator receives them."""
        return build_model_frame(self.plan, self.inputs, self._table(part))

    def _table(self, part: object) -> pa.Table:
        splits = self.splits()
        if isinstance(part, str) and part in splits:
            return splits[part].table
        if isinstance(part, str):
            raise BadInput(f"there is no split {part!r}", did_you_mean(part, splits, "splits"))
        name = next((name for name, split in splits.items() if split is part), "train")
        raise BadInput(
            f"dataset.frame takes the name of a split, not a {type(part).__name__}",
            f'Write dataset.frame("{name}").',
        )

    def exact_columns(self) -> list[str]:
        """Returns the inputs that have integers beyond 2**53 in any split."""
        tables = [split.table for split in self.splits().values()]
        return large_integer_columns(self.plan, self.inputs, tables)

    def reading(
        self, columns: Sequence[MatrixColumn], build_matrix: Callable[[Split], Matrix]
    ) -> Dataset:
        """Returns a copy with different columns, using ``build_matrix`` to build each matrix."""
        splits = (replace(split, matrix=build_matrix(split)) for split in self.splits().values())
        train, validate, test = splits
        return replace(self, columns=tuple(columns), train=train, validate=validate, test=test)

    def for_package(self, package: Package) -> Dataset:
        """Returns the dataset with its matrices rebuilt for a package's input columns."""
        columns, current_columns = package.manifest.columns, map(serialize_column, self.columns)
        prepare = package.prepare_table
        if package.has_own_code:
            return self.reading(columns, lambda split: prepare(split.table))
        is_same_type = matrix_dtype(columns) == matrix_dtype(self.columns)
        if is_same_type and [*map(serialize_column, columns)] == [*current_columns]:
            return self
        return self.reading(columns, lambda split: _build_matrix(prepare, columns, split.table))


def make_dataset(model: CanvasModel, frame: TrainingFrame) -> Dataset:
    """Reads a frame and splits it by time; rows keep their order.

    For a refit, ``train`` has all rows, and both other splits repeat the test rows. Raises BadInput
    for a missing column or an empty split.
    """
    has_label, masks = _assign_rows(model, frame)
    # All columns: with its keys and request fields, a row can be joined with a champion's features.
    split_tables = read_selections(frame.paths, masks)
    is_outside = has_label & ~np.logical_or.reduce([*masks.values()])
    # Rows outside all splits still count toward the length of list columns.
    outside_rows = read_selected_rows(frame.paths, is_outside)
    labeled_rows = pa.concat_tables([*split_tables.values(), outside_rows])
    columns = _select_columns(model, frame.plan, labeled_rows, split_tables["train"])
    parent, test_count = frame.parent_of(model), split_tables["test"].num_rows
    if frame.inherited:
        split_tables |= _unseen_splits(model, frame, split_tables)
    if frame.is_refit:
        is_used = has_label & refit_mask(model, read_split_columns(model, frame))
        all_rows = read_selected_rows(frame.paths, is_used)
        split_tables |= {"train": all_rows, "validate": split_tables["test"]}
        columns = _refresh_columns(model, frame.plan, columns, labeled_rows, all_rows)
    if parent is not None:
        columns = inherit_columns(
            model, parent, frame.plan, columns, split_tables["train"], _max_categories(model)
        )
    answer = _output_type(model, split_tables["train"], parent)
    prepare = compile_table(frame.plan, columns)
    return Dataset(
        frame.plan,
        columns,
        **{
            name: _build_split(model, answer, rows, _build_matrix(prepare, columns, rows))
            for name, rows in split_tables.items()
        },
        unlabelled=len(has_label) - labeled_rows.num_rows,
        outside=outside_rows.num_rows,
        answer=answer,
        inputs=unexpanded_columns(frame.plan, columns, model.columns is not None),
        inherited=test_count - split_tables["test"].num_rows,
    )


def learned_mask(model: CanvasModel, inherited: Sequence[InheritedRows], rows: pa.Table) -> Mask:
    """Marks the rows that a model's ancestors know, with their entities and ranking groups."""
    groupings = model.split.columns, model.group_columns
    return inherited_mask(inherited, rows, model.spine.time, *groupings)


def _unseen_splits(
    model: CanvasModel, frame: TrainingFrame, tables: Mapping[str, pa.Table]
) -> dict[str, pa.Table]:
    """Returns the splits that lose rows because the parent knows them.

    Rows that it was fitted on would stop the training after one round, so they do not validate it
    either, unless too few others are left. Raises NoRows if too few test rows are.
    """
    fitted = [each for each in frame.inherited if each["fitted"]]
    unseen_tables = {}
    for name, inherited in (("validate", fitted), ("test", frame.inherited)):
        if not (is_learned := learned_mask(model, inherited, tables[name])).any():
            continue
        if (~is_learned).sum() >= MIN_UNSEEN_ROWS:
            unseen_tables[name] = tables[name].filter(~is_learned)
        elif name == "test":
            parent = frame.parent.name if frame.parent else "its parent"
            raise NoRows(
                f"{model.family} cannot be tested, because {parent} was trained on "
                f"{is_learned.sum():,} of the {len(is_learned):,} test rows or on later data",
                "Test on newer rows, or use that version's split and refit setting. "
                + FROM_SCRATCH_HINT,
            )
    return unseen_tables


def refit_mask(model: CanvasModel, rows: pa.Table) -> Mask:
    """Returns a mask of the rows for ``refit="all"``: those from the training period onward."""
    period = model.split.bounds()["train"]
    if not isinstance(period, tuple):
        return np.ones(rows.num_rows, np.bool_)
    times = _read_timestamps(model, rows)
    if isinstance(model.split, RollingSplit):  # its end is fixed, as in a backfill
        return (times >= period[0]) & (times < model.split.ends()["test_until"])
    return times >= period[0]


def _refresh_columns(
    model: CanvasModel,
    plan: ServicePlan,
    columns: Sequence[MatrixColumn],
    rows: pa.Table,
    train_rows: pa.Table,
) -> tuple[MatrixColumn, ...]:
    """Takes categories and map keys from new training rows, without adding untested columns."""
    new_columns = {each.name: each for each in _select_columns(model, plan, rows, train_rows)}
    return tuple(new_columns.get(column.name, column) for column in columns)


def _assign_rows(model: CanvasModel, frame: TrainingFrame) -> tuple[Mask, dict[str, Mask]]:
    """Returns masks over a frame's rows: one for the labeled rows, and one for each split."""
    rows = read_split_columns(model, frame)
    has_label = pc.is_valid(rows.column(LABEL)).to_numpy()
    labeled_rows = rows if has_label.all() else rows.filter(has_label)
    masks = {}
    for name, mask in _split_masks(model, labeled_rows).items():
        masks[name] = np.zeros_like(has_label)
        masks[name][has_label] = mask
    return has_label, masks


def _build_matrix(prepare: PrepareTable, columns: Sequence[MatrixColumn], rows: pa.Table) -> Matrix:
    width = len(input_names(columns))
    # Encoding copies each value several times, as float64.
    parts = (prepare(rows[part]) for part in row_slices(rows.num_rows, 4 * width))
    return collect_array((rows.num_rows, width), np.dtype(matrix_dtype(columns)).type, parts)


def row_slices(row_count: int, width: int) -> Iterator[slice]:
    """Divides rows of ``width`` values into slices of ``PART_VALUES``. Yields at least one."""
    step = max(1, PART_VALUES // max(1, width))
    return (slice(start, start + step) for start in range(0, max(1, row_count), step))


def _select_columns(
    model: CanvasModel, plan: ServicePlan, rows: pa.Table, train_rows: pa.Table
) -> tuple[MatrixColumn, ...]:
    """Returns the input columns for the model's framework, minus the excluded columns."""
    expressions = model.columns
    if expressions is not None:
        expressions = {name: e for name, e in expressions.items() if name not in model.left_out}
    if model.framework == "text":
        settings = resolve_network_settings(model.family, "text", model.parameters)
        tokenizer = pretrained_file(settings["pretrained"], "tokenizer.json").read_text("utf-8")
        columns = token_columns(plan, expressions, tokenizer, settings["max_tokens"])
    elif model.module is not None:
        columns = module_columns(model, plan, expressions, rows, train_rows)
    else:
        columns = matrix_columns(
            plan, expressions, rows, train_rows, _max_categories(model), model.map_keys
        )
    included_columns = tuple(column for column in columns if column.name not in model.left_out)
    if not included_columns:
        raise BadInput(
            f"{model.family} excludes all of its columns", "Include at least one column."
        )
    return with_partition_column(model, plan, included_columns, train_rows)


def _max_categories(model: CanvasModel) -> int:
    return MAX_EMBEDDING_KEYS if model.framework == "torch" else MAX_CATEGORIES


def split_rows(model: CanvasModel, rows: pa.Table) -> dict[str, pa.Table]:
    """Splits labeled rows, preserving their order. Raises BadInput if a split is empty."""
    return {name: rows.filter(pa.array(mask)) for name, mask in _split_masks(model, rows).items()}


def _split_masks(model: CanvasModel, rows: pa.Table) -> dict[str, Mask]:
    timestamps, split = _read_timestamps(model, rows), model.split
    masks = {k: is_in_split(rows, model.spine.time, bound) for k, bound in split.bounds().items()}
    if KNOWN_AT in rows.column_names:
        # Rows whose label reaches into the next period are only there for a refit.
        known_at = rows.column(KNOWN_AT).cast(pa.int64()).to_numpy()
        for (name, _), (_, next_period) in pairwise(split.bounds().items()):
            if isinstance(next_period, tuple):
                masks[name] = masks[name] & (known_at <= next_period[0])
    for name, mask in masks.items():
        if mask.any():
            continue
        if split.columns and not rows.num_rows:
            raise NoRows(
                f"{model.family}: {model.spine.place} has no labeled rows",
                "Check for an empty table, a null label, or a where= filter that matches no rows.",
            )
        if split.columns:
            raise BadInput(
                f"{model.family}: the random {name} split has no rows",
                f"The split columns ({', '.join(split.columns)}) have too few distinct values.",
            )
        raise NoRows(
            f"{model.family}: the {name} period has no labeled rows", _range_hint(timestamps)
        )
    return masks


def read_split_columns(model: CanvasModel, frame: TrainingFrame) -> pa.Table:
    """Reads a frame's label and the columns that assign its rows to splits.

    Raises BadInput if any column that training requires is missing.
    """
    required_columns = [
        model.spine.time,
        LABEL,
        *([] if model.spine.weight is None else [WEIGHT]),
        *model.segment_columns,
        *([model.item] if model.item else []),
        *model.split.columns,
        *model.group_columns,
        *(output.column for output in frame.plan.outputs),
    ]
    for path in frame.paths:
        _check_file(path, required_columns)
    names = list(dict.fromkeys([model.spine.time, LABEL, *model.split.columns]))
    tables = []
    for path in frame.paths:
        with pq.ParquetFile(path, pre_buffer=False) as file:
            known_at = [KNOWN_AT] if KNOWN_AT in file.schema_arrow.names else []
            tables.append(file.read([*names, *known_at], use_threads=False))
    return pa.concat_tables(tables)


def _check_file(path: Path, required_columns: list[str]) -> None:
    try:
        file_columns = pq.read_schema(path).names
    except (OSError, pa.ArrowInvalid) as error:
        raise BadInput(
            f"the training frame {path} cannot be read: {error}", "Run the join again."
        ) from error
    for name in required_columns:
        if name not in file_columns:
            raise BadInput(
                f"the training frame {path.name} has no column {name!r}",
                did_you_mean(name, file_columns, "columns"),
            )


def _read_timestamps(model: CanvasModel, table: pa.Table) -> Ints:
    column = table.column(model.spine.time)
    if not pa.types.is_timestamp(column.type) or column.type.tz is None:
        raise BadInput(
            f"column {model.spine.time!r} is {column.type}, not a timestamp with a time zone",
            "Store the column as UTC timestamps.",
        )
    return times_to_micros(column)


def _range_hint(timestamps: Ints) -> str:
    if not timestamps.size:
        return "Check the label definition: the label is null in every row."
    start, end = (np.datetime64(int(t), "us") for t in (timestamps.min(), timestamps.max()))
    return f"Choose periods within the data's time range, between {start} and {end} (UTC)."


def _output_type(model: CanvasModel, train_rows: pa.Table, parent: Parent | None) -> Answer:
    """Returns the model's output type, taking any classes from the training rows."""
    if model.answer_kind == "classes":
        classes = pc.unique(train_rows.column(LABEL)).to_pylist()
        if parent is not None:
            return inherit_answer(model, parent, classes)
        if not 2 <= len(classes) <= MAX_CLASSES:
            raise BadInput(
                f"{model.family} has {len(classes):,} classes in the train period, "
                f"expected 2 to {MAX_CLASSES:,}",
                "Choose another period or label. To predict a number, use answer='value'.",
            )
        return Answer("classes", tuple(sorted(classes, key=_natural_sort_key)))
    if model.answer_kind == "quantiles":
        return Answer("quantiles", tuple(f"{level:g}" for level in model.quantiles))
    names = tuple(model.spine.labels()) if model.answer_kind == "values" else ()
    return Answer(model.answer_kind, names, kinds=model.output_kinds)


def _natural_sort_key(name: str) -> tuple[float, str]:
    """Returns a sort key that orders numbers by value, before all other strings."""
    try:
        return float(name), name
    except ValueError:
        return float("inf"), name


def _build_split(model: CanvasModel, answer: Answer, table: pa.Table, matrix: Matrix) -> Split:
    group = group_ids(table, model.group_columns) if model.group_columns else None
    return Split(table, matrix, label_values(answer, table.column(LABEL)), group)


def label_values(answer: Answer, labels: pa.ChunkedArray) -> Floats:
    """Encodes labels as numbers, as described in ``Split``."""
    if answer.kind == "classes":
        names = labels.cast(pa.string())
        indexes = pc.index_in(names, pa.array(answer.names, pa.string()))
        if indexes.null_count:  # each unseen class counts in a macro average
            unseen = pc.index_in(names, names.filter(indexes.is_null()).unique())
            indexes = pc.coalesce(indexes, pc.subtract(-1, unseen))
        return np.asarray(indexes.to_numpy(), dtype=np.float64)
    if answer.kind == "retrieval":
        return _hash_names(labels.combine_chunks())
    if answer.kind == "values":
        return np.asarray(pc.list_flatten(labels), dtype=np.float64).reshape(
            answer.shape(len(labels))
        )
    return np.asarray(labels.to_numpy(), dtype=np.float64)


def _hash_names(names: pa.Array) -> Floats:
    """Hashes each name to 48 bits, which a float represents exactly."""
    codes = names.dictionary_encode()
    digests = [blake2b(name.encode(), digest_size=6) for name in codes.dictionary.to_pylist()]
    hashes = np.array([int.from_bytes(digest.digest()) for digest in digests], np.float64)
    return np.asarray(hashes[codes.indices.to_numpy()])


@dataclass(frozen=True, slots=True, eq=False)
class TrainingRows:
    """A trainer's input: a split's matrix, labels, groups and weights."""

    matrix: Matrix
    label: Floats
    group: Ints | None = None
    weight: Floats | None = None

    def take(self, index: Ints | slice) -> TrainingRows:
        """Returns the rows at the given indexes."""
        return TrainingRows(
            np.asarray(self.matrix[index]),
            self.label[index],
            None if self.group is None else self.group[index],
            None if self.weight is None else self.weight[index],
        )


def write_split(path: Path, split: Split, weight: Floats | None = None) -> Path:
    """Writes a split, with the weight of each row, to a Parquet file for a trainer."""
    return write_rows(path, TrainingRows(split.matrix, split.label, split.group, weight))


def write_rows(path: Path, rows: TrainingRows) -> Path:
    """Writes rows to a Parquet file for ``read_parts``."""
    schema = _to_table(rows.take(slice(1))).schema
    # If a custom step left these with different lengths, a part must fail instead of losing rows.
    arrays = rows.matrix, rows.label, rows.group, rows.weight
    row_count = max(len(each) for each in arrays if each is not None)
    path.parent.mkdir(parents=True, exist_ok=True)
    # Dictionary encoding would take most of the time.
    with pq.ParquetWriter(path, schema, compression="lz4", use_dictionary=False) as writer:
        for part in row_slices(row_count, len(schema)):
            writer.write_table(_to_table(rows.take(part)), row_group_size=PART_VALUES)
    return path


def _to_table(rows: TrainingRows) -> pa.Table:
    # Trainers read float32, and a fixed type gives all parts the same schema.
    columns = {
        f"f{index}": pa.array(np.ascontiguousarray(column, np.float32))
        for index, column in enumerate(rows.matrix.T)
    }
    if rows.group is not None:
        columns[GROUP_COLUMN] = pa.array(rows.group)
    if rows.weight is not None:
        columns[WEIGHT] = pa.array(rows.weight)
    is_multi_target = rows.label.ndim > 1
    columns[LABEL] = pa.array(rows.label.tolist() if is_multi_target else rows.label)
    return pa.table(columns)


def read_parts(path: Path, shard: int = 0, shards: int = 1) -> Iterator[TrainingRows]:
    """Reads one shard of a file written by ``write_split``, a row group at a time.

    A shard is every ``shards``-th row, except that ranking groups stay together.
    """
    offset = 0
    with pq.ParquetFile(path, pre_buffer=False) as file:
        for row_group in range(file.num_row_groups):
            table = file.read_row_group(row_group, use_threads=False)
            part = _select_shard(table, (shard - offset) % shards, shard, shards)
            offset += table.num_rows
            del table  # or it would stay in memory while the next one is read
            yield part


def _select_shard(table: pa.Table, offset: int, shard: int, shards: int) -> TrainingRows:
    names = [name for name in table.column_names if name not in (LABEL, GROUP_COLUMN, WEIGHT)]
    matrix = np.column_stack([table.column(name).to_numpy() for name in names])
    label, group = table.column(LABEL), None
    row_indexes = np.arange(len(matrix))[offset::shards]
    if GROUP_COLUMN in table.column_names:
        group = table.column(GROUP_COLUMN).to_numpy()
        row_indexes = np.flatnonzero(group % shards == shard)
    is_multi_target = pa.types.is_list(label.type)
    labels = np.array(label.to_pylist()) if is_multi_target else label.to_numpy()
    return TrainingRows(
        np.ascontiguousarray(matrix if shards == 1 else matrix[row_indexes], dtype=np.float32),
        np.asarray(labels[row_indexes], dtype=np.float64),
        None if group is None else group[row_indexes],
        table.column(WEIGHT).to_numpy()[row_indexes] if WEIGHT in table.column_names else None,
    )


def concat_rows(parts: Iterable[TrainingRows]) -> TrainingRows:
    """Concatenates batches of rows in memory."""
    first_part, *other_parts = parts
    if not other_parts:
        return first_part
    batches = [first_part, *other_parts]
    groups = [part.group for part in batches if part.group is not None]
    weights = [part.weight for part in batches if part.weight is not None]
    return TrainingRows(
        np.concatenate([part.matrix for part in batches]),
        np.concatenate([part.label for part in batches]),
        np.concatenate(groups) if groups else None,
        np.concatenate(weights) if weights else None,
    )


def read_rows(path: Path, shard: int = 0, shards: int = 1) -> TrainingRows:
    """Reads one shard of a split file into memory."""
    return concat_rows(read_parts(path, shard, shards))


def read_split(path: Path, shard: int = 0, shards: int = 1) -> tuple[Matrix, Floats]:
    """Reads the matrix and labels from one shard of a split file."""
    rows = read_rows(path, shard, shards)
    return rows.matrix, rows.label
