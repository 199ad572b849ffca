"""The ``Entity`` and ``Source`` definitions."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field, replace
from typing import Any

import pyarrow as pa

from tondo.features.definitions.creations import collect_creations, record_creation
from tondo.features.definitions.expectations import Expect
from tondo.features.definitions.external_tables import ExternalLocation, Query
from tondo.features.definitions.facts import ARRIVAL_COLUMN, VALID_FROM_COLUMN
from tondo.features.definitions.hints import SuggestsAttributes, reject_frame
from tondo.features.definitions.serial import stored_as
from tondo.features.durations import DAY, MINUTE, duration
from tondo.features.errors import BadInput, DefinitionError
from tondo.features.language.expressions import Expr
from tondo.features.reading.format import PER_COLUMN_OPTIONS, SERIAL_DATES, Format
from tondo.features.values.checks import (
    as_name_tuple,
    check_strings,
    check_type,
    is_array_like,
    set_fields,
    validate_duration,
)
from tondo.features.values.dtypes import DType, dtype_of, is_list
from tondo.features.values.frozen import ByValue, FrozenMap
from tondo.features.values.naming import (
    did_you_mean,
    validate_column_name,
    validate_name,
    validate_table_name,
)
from tondo.features.values.topic_urls import KAFKA_SCHEME, parse_topic_url

DEAD_LETTERS_SUFFIX = "_dead_letters"
"""The name suffix of the table that holds a source's rejected rows."""
APPENDED_AT_COLUMN = "__appended_at"
"""The log append timestamp column, which is a streamed source's default ``available_at``."""
RECEIVED_AT_COLUMN = "__received_at"
"""When the brokers had a topic's message, which decides if it is late. Null for other rows."""
_SYSTEM_COLUMNS = frozenset(
    {APPENDED_AT_COLUMN, RECEIVED_AT_COLUMN, VALID_FROM_COLUMN, ARRIVAL_COLUMN}
)
"""Columns that Tondo adds, which input rows do not contain."""
_EVENT_ONLY_OPTIONS = ("stream", "event_id", "before_image", "lateness", "keep", "joins")


@stored_as(
    "entity",
    attributes={name: name for name in ("name", "description", "owner", "tags")}
    | {"key": "keys", "type": "types"},
)
@dataclass(frozen=True, slots=True, eq=False)
class Entity(ByValue, SuggestsAttributes):
    """The object that features describe, such as a customer.

    For example, ``Entity("customer", key="customer_id", type=int)``. The ``keys`` and ``types``
    attributes hold the key columns and their logical types, always as tuples.

    Args:
        name: The entity's name.
        key: The key column, or a list of columns for a composite key. Without a key, all rows
            belong to one entity.
        type: The type of all key columns, or a list with one type per column.
    """

    name: str
    key: str | Sequence[str] | None = field(default=None, compare=False)
    type: Any = field(default=str, compare=False)
    description: str = ""
    owner: str = ""
    tags: Sequence[str] = ()
    keys: tuple[str, ...] = field(init=False)
    types: tuple[DType, ...] = field(init=False)

    def __post_init__(self) -> None:
        validate_name("entity", self.name)
        context = f"entity {self.name!r}"
        check_strings(context, description=self.description, owner=self.owner)
        names = () if self.key is None else as_name_tuple(self.key)
        keys = tuple(validate_column_name(context, key) for key in names)
        has_type_list = isinstance(self.type, (tuple, list))
        types = tuple(
            dtype_of(t) for t in (self.type if has_type_list else [self.type] * len(keys))
        )
        set_fields(self, keys=keys, types=types, tags=as_name_tuple(self.tags))
        self._check_keys()
        record_creation(self)

    def _check_keys(self) -> None:
        context = f"entity {self.name!r}"
        if len(set(self.keys)) != len(self.keys):
            raise DefinitionError(
                f"{context} has duplicate key columns", "List each key column once."
            )
        if self.key is None and self.type is not str:
            raise DefinitionError(
                f"{context} has a type but no key", "Name its column with key='…', or remove type=."
            )
        if len(self.keys) != len(self.types):
            raise DefinitionError(
                f"{context} has {len(self.keys)} key columns but {len(self.types)} types",
                "Pass one type for each key column.",
            )
        if "float" in self.types:
            raise DefinitionError(
                f"{context} cannot have a float key",
                "Use an int or str key, since NaN never matches.",
            )
        if any("<" in dtype for dtype in self.types):
            raise DefinitionError(f"{context} cannot have a list as its key", "Use a scalar type.")


class Derivation(ByValue, ABC):
    """Base class of ``Select`` and ``RayData``, which compute a source from other sources."""

    __slots__ = ()
    inputs: Sequence[Source] | Mapping[str, Source]
    lookback: int | None
    time_limit: int | None

    @abstractmethod
    def check_source(self, source: Source) -> None:
        """Raises DefinitionError if the source's other options do not go with ``derived``."""


class Joinable(ABC):
    """Base class of ``FeatureView`` and ``ViewRole``, which a source can join."""

    __slots__ = ()

    @abstractmethod
    def as_join(self) -> SourceJoin:
        """Returns the role under which a source joins the view."""


class SourceJoin(Joinable):
    """What a source needs of a ``ViewRole`` that it joins."""

    __slots__ = ()
    role: str

    @property
    @abstractmethod
    def key_columns(self) -> tuple[str, ...]:
        """The joining source's column for each entity key."""

    @property
    @abstractmethod
    def is_open(self) -> bool:
        """Whether the view's source has no schema yet."""

    @abstractmethod
    def joined_types(self) -> dict[str, DType]:
        """Returns the types of the joined columns, which are unknown while the view is open."""

    @abstractmethod
    def check_source(self, source: Source) -> None:
        """Raises DefinitionError if the source's options do not allow this join."""

    @abstractmethod
    def check_schema(self, source: Source) -> None:
        """Raises DefinitionError if the source lacks a key column of the right type."""


@stored_as("source", "schema", "units", "read_as", extension=("derived", "derived_source"))
@dataclass(frozen=True, slots=True, eq=False)
class Source(ByValue, SuggestsAttributes):
    """A source of events: a table and, optionally, a stream of the same rows.

    ``tondo.features.Source`` extends it, and documents the fields.
    """

    name: str
    _: KW_ONLY
    table: str = ""
    event_time: str = ""
    stream: str | None = None
    available_at: str = ""
    schema: Mapping[str, Any] | None = None
    sequence: str | None = None
    event_id: str | Sequence[str] | None = None
    lateness: int | None = None
    before_image: str | None = None
    keep: int | None = None
    partitions: int = 1
    bucket_by: str | None = None
    description: str = ""
    owner: str = ""
    times: str | None = None
    dates: str | None = None
    decimal: str | None = None
    encoding: str | None = None
    at: ExternalLocation | None = None
    topic: str | None = None
    expect: Expect | Mapping[str, Expr] | None = None
    joins: Sequence[Joinable] | None = None
    sheet: str | None = None
    units: Mapping[str, str] | None = None
    read_as: Mapping[str, Mapping[str, str | None]] | None = None
    optional: Sequence[str] | None = None
    duplicates_within: int | None = None
    derived: Derivation | None = None
    boundary: int | str | None = None
    joined: Mapping[str, DType] = field(init=False, compare=False, default=FrozenMap())

    def __post_init__(self) -> None:
        for option in ("name", "table", "at"):
            reject_frame("Source", option, getattr(self, option))
        validate_name("source", self.name)
        for option in ("event_time", "available_at", "sequence", "before_image", "bucket_by"):
            value = getattr(self, option)
            if isinstance(value, list | set | dict | Expr) or is_array_like(value):
                raise DefinitionError(
                    f"source {self.name!r}: {option}= must be a single column name",
                    f"Use {option}='some_column'.",
                )
        if is_array_like(self.joins):
            check_type(f"source {self.name!r}", "joins", self.joins, tuple | list)
        self._set_table()
        self._set_stream()
        self._set_boundary()
        set_fields(
            self,
            lateness=validate_duration(f"source {self.name!r}", "lateness", self.lateness, least=0),
            keep=validate_duration(f"source {self.name!r}", "keep", self.keep, least=DAY),
            duplicates_within=validate_duration(
                f"source {self.name!r}", "duplicates_within", self.duplicates_within
            ),
        )
        check_strings(f"source {self.name!r}", description=self.description, owner=self.owner)
        if type(self.partitions) is not int or self.partitions < 1:
            raise DefinitionError(
                f"source {self.name!r}: invalid partition count {self.partitions!r}",
                "Set partitions= to a positive integer.",
            )
        if self.event_time in ("", VALID_FROM_COLUMN):
            self._configure_fact_source()
        available_at = self.event_time if self.stream is None else APPENDED_AT_COLUMN
        set_fields(self, available_at=self.available_at or available_at)
        self._set_event_id()
        self._check_times()
        for name in set(self.named_columns) - _SYSTEM_COLUMNS:
            validate_column_name(f"source {self.name!r}", name)
        self._set_format()
        self._set_expect()
        self._set_joins()
        self._check_derived()
        if self.schema is not None:
            self._set_schema(self.schema)
        record_creation(self)

    def _set_format(self) -> None:
        context = f"source {self.name!r}"
        try:
            format = self.format
        except BadInput as error:
            raise DefinitionError(f"{context}: {error.what}", error.hint) from None
        set_fields(self, **{name: getattr(format, name) for name in PER_COLUMN_OPTIONS})
        for name, value in format.given().items():
            is_file_option = name in (*PER_COLUMN_OPTIONS, "sheet") or (name, value) == (
                "dates",
                SERIAL_DATES,
            )
            if is_file_option and self.at is not None:
                raise DefinitionError(
                    f"{context}: {name}={value!r} applies only to files loaded into the lake",
                    f"Remove {name}=, or use a lake table.",
                )
        for option in PER_COLUMN_OPTIONS:
            for name in getattr(self, option) or ():
                if isinstance(self.schema, Mapping) and name not in self.schema:
                    raise DefinitionError(
                        f"{context}: column {name!r} in {option}= is not in its schema",
                        did_you_mean(name, map(str, self.schema), "columns"),
                    )

    def _set_table(self) -> None:
        if self.at is None:
            validate_table_name(self.table)
            return
        context = f"source {self.name!r}"
        check_type(context, "at", self.at, ExternalLocation)
        has_own_table = self.table not in ("", str(self.at))
        if has_own_table and not self.is_hybrid:
            raise DefinitionError(
                f"{context} cannot have both table= and at=", "Remove one of them."
            )
        for name in ("keep",) if self.is_hybrid else ("keep", "bucket_by"):
            if getattr(self, name) is not None:
                raise DefinitionError(
                    f"{context}: {name}= requires a lake table, but {self.at} is read-only",
                    f"Remove {name}=, or use a lake table.",
                )
        if has_own_table:
            validate_table_name(self.table)
        else:
            set_fields(self, table=f"lake.{self.name}" if self.is_hybrid else str(self.at))

    def _set_boundary(self) -> None:
        context = f"source {self.name!r}"
        if not self.is_hybrid:
            if self.boundary is not None:
                raise DefinitionError(
                    f"{context}: boundary= requires both at= and stream=", "Remove boundary=."
                )
        elif self.before_image is not None:
            raise DefinitionError(
                f"{context} cannot combine at=, stream= and before_image=: the stream cannot "
                "retract a row of the table",
                "Remove before_image=, since the table corrects the stream, or use a lake table.",
            )
        elif isinstance(self.boundary, str):
            validate_column_name(context, self.boundary)
            if self.boundary in (self.event_time, self.available_at):
                raise DefinitionError(
                    f"{context}: boundary={self.boundary!r} is the time of one event, which does "
                    "not show that the table has all earlier ones",
                    "Pass the period that the table's job writes, such as boundary=days(1).",
                )
        else:
            period = validate_duration(context, "boundary", self.boundary, least=MINUTE)
            if period and (period % MINUTE or DAY % period):
                raise DefinitionError(
                    f"{context}: boundary={duration(period)} must be whole minutes that divide a "
                    "day",
                    "Use days(1) or hours(1), or name a column that states the boundary.",
                )
            set_fields(self, boundary=period or DAY)

    def _set_stream(self) -> None:
        """Validates ``stream``. An external topic is copied to a stream named after the source."""
        if self.stream is not None:
            check_type(f"source {self.name!r}", "stream", self.stream, str)
        if self.stream is not None and self.stream.startswith(KAFKA_SCHEME):
            set_fields(self, topic=self.stream, stream=self.name)
        if self.topic is not None:
            check_strings(f"source {self.name!r}", topic=self.topic)
            parse_topic_url(self.name, self.topic)
        if self.stream is not None:
            validate_name("stream", self.stream)

    def _set_expect(self) -> None:
        if self.expect is None:
            return
        if self.at is not None:
            raise DefinitionError(
                f"source {self.name!r}: expect= requires a lake table",
                "Remove expect=, or use a lake table.",
            )
        if not isinstance(self.expect, Expect):
            set_fields(self, expect=Expect(self.expect))
        if self.unique_columns:
            self._check_unique()

    def _check_unique(self) -> None:
        """Rejects ``unique=`` on sources where it cannot be checked exactly."""
        prefix = f"source {self.name!r}: unique= cannot be checked"
        if self.stream is not None:
            raise DefinitionError(
                f"{prefix} in a stream, because each worker sees only its own partition",
                f"Use event_id={self.unique_columns!r}, so that events are deduplicated.",
            )
        if self.has_facts:
            raise DefinitionError(
                f"{prefix} without event_time=, because a repeated value may be an update",
                "Remove unique=. Duplicate entity keys are already reported during ingestion.",
            )
        if self.before_image is not None:
            raise DefinitionError(
                f"{prefix} with before_image=, because updates and deletes repeat earlier rows",
                "Remove unique=, and enforce it in the upstream database.",
            )
        if self.duplicate_window is not None:
            raise DefinitionError(
                f"{prefix} with duplicates_within=, because a repeated row may count again",
                "Remove unique= or duplicates_within=.",
            )

    def _set_joins(self) -> None:
        if not self.joins:
            set_fields(self, joins=None)
            return
        context = f"source {self.name!r}"
        check_type(context, "joins", self.joins, Sequence)
        for each in self.joins:
            if not isinstance(each, Joinable):
                raise DefinitionError(
                    f"{context}: joins= must contain feature views, got {type(each).__name__}",
                    "Use feature views, such as joins=[prices].",
                )
        joins = tuple(each.as_join() for each in self.joins)
        names = [join.role for join in joins]
        for name in names:
            if names.count(name) > 1:
                raise DefinitionError(
                    f"{context}: joins= lists view {name!r} twice",
                    f"Rename one of them with {name}.as_('…').",
                )
        types: dict[str, DType] = {}
        for join in joins:
            join.check_source(self)
            types |= join.joined_types()
        set_fields(self, joins=joins, joined=FrozenMap(types))

    def _check_derived(self) -> None:
        if isinstance(self.derived, Derivation):
            self.derived.check_source(self)
        elif self.derived is not None:
            raise DefinitionError(
                f"source {self.name!r}: derived={self.derived!r} has invalid type "
                f"{type(self.derived).__name__}",
                "Use a Select or RayData.",
            )

    def _configure_fact_source(self) -> None:
        for name in _EVENT_ONLY_OPTIONS:
            if getattr(self, name) is not None:
                raise DefinitionError(
                    f"source {self.name!r}: {name}= requires event_time=",
                    "Set event_time= to the event timestamp column.",
                )
        if isinstance(self.at, Query) and self.at.change_column is not None:
            raise DefinitionError(
                f"source {self.name!r}: change_column= requires event_time=",
                "Remove change_column=. A refresh of a query without times reads all rows.",
            )
        if self.available_at not in ("", VALID_FROM_COLUMN):
            raise DefinitionError(
                f"source {self.name!r}: available_at= requires event_time=",
                f"Use event_time={self.available_at!r} if the rows are valid from that time.",
            )
        set_fields(self, event_time=VALID_FROM_COLUMN)

    def _set_event_id(self) -> None:
        if self.event_id is not None:
            names = as_name_tuple(self.event_id)
            if not names or len(set(names)) != len(names):
                raise DefinitionError(
                    f"source {self.name!r}: event_id= must list one or more distinct columns",
                    "List each id column once.",
                )
            set_fields(self, event_id=names if len(names) > 1 else names[0])

    def _check_times(self) -> None:
        if self.stream is not None and self.available_at == self.event_time:
            raise DefinitionError(
                f"streaming source {self.name!r} cannot use column {self.event_time!r} for both "
                "event_time= and available_at=",
                "Remove available_at=, or set it to another time column.",
            )
        if self.before_image is not None and self.lateness is not None:
            raise DefinitionError(
                f"source {self.name!r} cannot combine lateness= and before_image=: dropping a late "
                "before-image would leave the old row in place",
                "Remove lateness= or before_image=.",
            )

    def _set_schema(self, schema: Mapping[str, Any]) -> None:
        context = f"source {self.name!r}"
        check_type(context, "schema", schema, Mapping)
        declared_types = {
            name: kind for name, kind in schema.items() if name not in _SYSTEM_COLUMNS
        }
        columns = {
            validate_column_name(context, name): dtype_of(kind)
            for name, kind in declared_types.items()
        }
        if self.available_at == APPENDED_AT_COLUMN:
            columns[APPENDED_AT_COLUMN] = "time"
        if self.has_facts:
            columns |= dict.fromkeys((VALID_FROM_COLUMN, ARRIVAL_COLUMN), "time")
        set_fields(self, schema=FrozenMap(columns))
        if isinstance(self.expect, Expect):
            self.expect.check(self.name, columns)
        time_columns = [name for name, dtype in columns.items() if dtype == "time"]
        for name in (self.event_time, self.available_at):
            if name not in time_columns:
                raise DefinitionError(
                    f"{context}: {name!r} is not a time column in its schema",
                    did_you_mean(name, time_columns, "time columns"),
                )
        if self.before_image is not None and columns.get(self.before_image, "bool") != "bool":
            raise DefinitionError(
                f"{context}: before_image= column {self.before_image!r} must be of type bool, "
                f"got {columns[self.before_image]}",
                "Use a bool column that is true for rows that retract an earlier row.",
            )
        for name in self.named_columns:
            if name not in columns:
                raise DefinitionError(
                    f"{context}: column {name!r} is not in its schema",
                    did_you_mean(name, columns, "columns"),
                )
        for part in (self.sequence, *self.id_columns):
            if part is not None and (columns[part] == "float" or "<" in columns[part]):
                raise DefinitionError(
                    f"{context}: column {part!r} of type {columns[part]} cannot be used to order or"
                    " identify events",
                    "Use an int or str column.",
                )
        for join in self._joins:
            join.check_schema(self)
        for name in self.joined:
            if name in columns:
                raise DefinitionError(
                    f"{context}: {name!r} is both a column and a joined feature",
                    "Rename the joined view with as_().",
                )

    def unexpected(self, columns: Mapping[str, pa.Array]) -> dict[int, str]:
        """Checks rows against ``expect`` and returns violation messages keyed by row index."""
        expect = self.expect
        return expect.reasons(columns, self.columns) if isinstance(expect, Expect) else {}

    @property
    def keeps_unexpected(self) -> bool:
        """Whether rows that violate ``expect`` still count toward features."""
        return isinstance(self.expect, Expect) and self.expect.keep

    @property
    def is_hybrid(self) -> bool:
        """Whether older events are in an external table, and newer ones come from a stream."""
        return self.at is not None and self.stream is not None

    @property
    def has_lake_table(self) -> bool:
        """Whether ``table`` is in the lake. For a hybrid source, it has only streamed events."""
        return self.at is None or self.is_hybrid

    @property
    def external_part(self) -> Source:
        """A hybrid source's external table as a source of its own. Others return themselves."""
        if not self.is_hybrid:
            return self
        available_at = "" if self.available_at == APPENDED_AT_COLUMN else self.available_at
        unset: dict[str, Any] = dict.fromkeys(("stream", "topic", "boundary", "bucket_by", "joins"))
        schema = self.schema
        if schema is not None and isinstance(self.boundary, str):
            schema = {**schema, self.boundary: "time"}
        with collect_creations(None):
            return replace(self, table="", available_at=available_at, schema=schema, **unset)

    @property
    def has_facts(self) -> bool:
        """Whether the rows are facts, which have no event time and are valid until replaced."""
        return self.event_time == VALID_FROM_COLUMN

    @property
    def matches_retractions(self) -> bool:
        """Whether a before-image counts only with its row. A stream's worker has no old rows."""
        return self.before_image is not None and self.stream is None

    @property
    def named_columns(self) -> tuple[str, ...]:
        """The columns that the source's options refer to, such as its time and id columns."""
        option_columns = (self.sequence, *self.id_columns, self.bucket_by, self.before_image)
        if isinstance(self.expect, Expect):
            option_columns += tuple(
                name for rule in self.expect.rows.values() for name in rule.names()
            )
            option_columns += self.unique_columns
        return (
            self.event_time,
            self.available_at,
            *(column for column in option_columns if column is not None),
        )

    @property
    def lateness_columns(self) -> tuple[str, ...]:
        """The columns that decide if a row is late, besides its event time and ``available_at``.

        They are in ``columns`` but not in ``schema``, so they do not affect fingerprints.
        """
        return (RECEIVED_AT_COLUMN,) if self.topic and self.lateness is not None else ()

    @property
    def time_columns(self) -> tuple[str, ...]:
        """The distinct columns that decide if a row is well-formed and on time."""
        return tuple(dict.fromkeys((self.event_time, self.available_at, *self.lateness_columns)))

    @property
    def id_columns(self) -> tuple[str, ...]:
        """The event id columns, or an empty tuple if ``event_id`` is not set."""
        return () if self.event_id is None else as_name_tuple(self.event_id)

    @property
    def duplicate_window(self) -> int | None:
        """The value of ``duplicates_within`` (µs), or None if it or ``event_id`` is not set."""
        if self.event_id is None or self.duplicates_within is None:
            return None
        return int(self.duplicates_within)

    @property
    def identity_columns(self) -> tuple[str, ...]:
        """The columns that no two counted events share: the id and, if it can recur, its time."""
        if self.duplicate_window is None:
            return self.id_columns
        return tuple(dict.fromkeys((*self.id_columns, self.available_at)))

    @property
    def unique_columns(self) -> tuple[str, ...]:
        """The columns in the ``unique`` constraint, or an empty tuple if it is not set."""
        return tuple(self.expect.unique or ()) if isinstance(self.expect, Expect) else ()

    @property
    def format(self) -> Format:
        """The source's file parsing options."""
        return Format(
            times=self.times,
            dates=self.dates,
            decimal=self.decimal,
            encoding=self.encoding,
            sheet=self.sheet,
            units=self.units,
            read_as=self.read_as,
            optional=self.optional,
        )

    @property
    def columns(self) -> dict[str, DType]:
        """The column types by name. Raises DefinitionError if the schema is not yet known."""
        if self.schema is None:
            hint = f"or ingest {self.table!r} first" if self.at is None else "as plan suggests"
            if self.derived is not None:
                hint = f"or run `tondo features derive {self.name}` first"
            raise DefinitionError(
                f"source {self.name!r} has no schema", f"Declare schema={{…}}, {hint}."
            )
        return {**self.schema, **dict.fromkeys(self.lateness_columns, "time")}

    @property
    def is_open(self) -> bool:
        """Whether this source or any joined source has no schema yet."""
        return self.schema is None or any(join.is_open for join in self._joins)

    @property
    def _joins(self) -> list[SourceJoin]:
        return [each.as_join() for each in self.joins or ()]

    @property
    def inputs(self) -> Mapping[str, Source]:
        """The sources that this one is derived from, by the names that its code uses."""
        return {} if self.derived is None else self.derived.inputs  # type: ignore[return-value]

    def join_keys(self, columns: Collection[str]) -> list[str]:
        """Returns the key columns needed to look up the joined features in ``columns``."""
        roles = {name.partition("__")[0] for name in columns if "__" in name}
        return [key for join in self._joins if join.role in roles for key in join.key_columns]

    @property
    def view_columns(self) -> dict[str, DType]:
        """The columns that views can read, including joined features."""
        return {**self.columns, **self.joined}

    @property
    def given_columns(self) -> dict[str, DType]:
        """The columns expected in input rows: all except the time columns that Tondo adds."""
        return {name: dtype for name, dtype in self.columns.items() if name not in _SYSTEM_COLUMNS}

    def deciding_columns(self, read: Iterable[str]) -> tuple[str, ...]:
        """Returns the columns that break ties between rows with the same event id, in order.

        For facts, they break ties between rows with the same key. Other sources without an event id
        need only ``lateness_columns``. All scalar columns are included, because a subset could
        leave ties. List columns can be large, so they are included only if ``read`` contains one;
        otherwise the tie has no effect.
        """
        if self.event_id is None and not self.has_facts:
            return self.lateness_columns
        columns = sorted(self.columns.items())
        scalar_columns = [name for name, dtype in columns if "<" not in dtype]
        list_columns = [name for name, dtype in columns if is_list(dtype)]
        return (*scalar_columns, *(list_columns if set(list_columns).intersection(read) else ()))

    def with_schema(self, columns: Mapping[str, DType]) -> Source:
        """Returns a copy of the source with these columns as its schema."""
        return replace(self, schema=dict(columns))


def future_event_reason(source: Source, tolerance: int) -> str:
    """Returns the rejection reason for an event more than ``tolerance`` µs in the future."""
    margin = f"more than {duration(tolerance)} " if tolerance else ""
    return f"{source.available_at} is {margin}in the future"
