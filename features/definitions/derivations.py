"""``Select`` and ``RayData``, which compute a source's rows from other sources."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import KW_ONLY, InitVar, dataclass, replace
from pathlib import Path
from typing import Any, cast

from tondo.features.definitions.serial import stored_as
from tondo.features.definitions.sources import Derivation, Source
from tondo.features.definitions.sql_text import sql_tokens
from tondo.features.errors import DefinitionError
from tondo.features.values.checks import check_type, set_fields, validate_duration
from tondo.features.values.frozen import FrozenMap

_MIN_MEMORY = 32_000_000
_QUERY_STARTS = frozenset({"select", "with", "from", "pivot", "unpivot", "("})


@stored_as("select", "inputs")
@dataclass(frozen=True, slots=True, eq=False)
class Select(Derivation):
    """Computes a source's rows with one DuckDB ``SELECT``, in UTC.

    Args:
        sql: The query. It can read only its inputs.
        inputs: The sources that the query reads by name, or a dict from table names to sources.
        lookback: The maximum distance between the event time of an output row and that of any
            input row that affects it, in either direction. With it, only the days around changed
            rows are recomputed. Without it, any change recomputes the whole table.
        time_limit: The time limit for running the query once. Defaults to six hours.
        memory: The bytes to use before spilling to disk. Defaults to about 40% of a node's.
    """

    sql: str
    _: KW_ONLY
    inputs: Sequence[Source] | Mapping[str, Source]
    lookback: int | None = None
    time_limit: int | None = None
    memory: float | None = None

    def __post_init__(self) -> None:
        if self.memory is not None:
            check_type("Select", "memory", self.memory, int | float)
            if not _MIN_MEMORY <= self.memory < 2**63:
                raise DefinitionError(
                    f"Select: memory={self.memory!r} must be at least {_MIN_MEMORY:_} bytes",
                    "For 4 GB, use memory=4_000_000_000.",
                )
            set_fields(self, memory=int(self.memory))
        check_type("Select", "sql", self.sql, str)
        tokens = sql_tokens(self.sql)
        if not tokens or tokens[0].lower() not in _QUERY_STARTS or ";" in tokens:
            raise DefinitionError(
                "Select takes exactly one SELECT statement",
                "Write intermediate steps as WITH name AS (SELECT …).",
            )
        _set_options(self)

    def check_source(self, source: Source) -> None:
        """Raises DefinitionError if the source's other options do not go with ``derived``."""
        _check_derived_source(source)


@stored_as("captured_function")
@dataclass(frozen=True, slots=True)
class CapturedFunction:
    """A function's name, and the digest of the bundle with its code, files and requirements."""

    name: str
    digest: str


@stored_as("ray_data", "inputs")
@dataclass(frozen=True, slots=True, eq=False)
class RayData(Derivation):
    """Computes a source's rows with a function from one ``ray.data.Dataset`` per input to one.

    Args:
        function: The function. It gets the datasets by name if it has a parameter for each input's
            name, and otherwise in order.
        inputs: The sources to read, or a dict from parameter names to sources.
        lookback: The maximum distance between the event time of an output row and that of any
            input row that affects it, in either direction. With it, only the days around changed
            rows are recomputed. Without it, any change recomputes the whole table.
        time_limit: The time limit for computing the dataset once. Defaults to six hours.
        requirements: Pinned packages to install, such as ``["h3==4.3.1"]``.
        files: Files and folders to put in the working directory of the function and its tasks.
    """

    function: Callable[..., Any] | CapturedFunction
    _: KW_ONLY
    inputs: Sequence[Source] | Mapping[str, Source]
    lookback: int | None = None
    time_limit: int | None = None
    requirements: InitVar[Sequence[str]] = ()
    files: InitVar[Sequence[str | Path]] = ()

    def __post_init__(self, requirements: Sequence[str], files: Sequence[str | Path]) -> None:
        _set_options(self)
        if isinstance(self.function, CapturedFunction):
            if requirements or files:
                raise DefinitionError(
                    "RayData: cannot add requirements or files to code that is already captured",
                    "Pass the function itself.",
                )
            return
        from tondo.features.user_code.capture import capture

        bind_inputs(self.function, cast("Mapping[str, Source]", self.inputs))
        bundle = capture(self.function, files=files, requirements=requirements)
        set_fields(self, function=CapturedFunction(self.function.__name__, bundle.digest))

    def check_source(self, source: Source) -> None:
        """Raises DefinitionError if the source's other options do not go with ``derived``."""
        _check_derived_source(source)

    @property
    def code(self) -> CapturedFunction:
        """The function's name and digest."""
        return cast(CapturedFunction, self.function)


def bind_inputs(function: Callable[..., Any], inputs: Mapping[str, Any]) -> Callable[[], Any]:
    """Binds inputs to a function's parameters, by name or in order. Raises DefinitionError."""
    import inspect

    if not inspect.isfunction(function):
        raise DefinitionError(
            f"RayData takes a function, got {type(function).__name__}",
            "Pass a function that takes one Dataset per input and returns a Dataset.",
        )
    signature = inspect.signature(function)
    hint = f"Give it the parameters ({', '.join(inputs)})."
    by_name = inputs.keys() <= signature.parameters.keys()
    for parameter, name in () if by_name else zip(signature.parameters, inputs, strict=False):
        if parameter != name and parameter in inputs:
            raise DefinitionError(
                f"parameter {parameter!r} of {function.__name__}() would get input {name!r}", hint
            )
    try:
        arguments = signature.bind(**inputs) if by_name else signature.bind(*inputs.values())
    except TypeError as error:
        raise DefinitionError(
            f"{function.__name__}() cannot take one Dataset per input: {error}", hint
        ) from None
    return lambda: function(*arguments.args, **arguments.kwargs)


def map_inputs(source: Source, convert: Callable[[Source], Source]) -> Source:
    """Returns the source with each input converted. The names that its code uses do not change."""
    inputs = {name: convert(input) for name, input in source.inputs.items()}
    if source.derived is None or all(inputs[name] is source.inputs[name] for name in inputs):
        return source
    return replace(source, derived=replace(cast("Select | RayData", source.derived), inputs=inputs))


def with_columns(source: Source, columns: Collection[str]) -> Source:
    """Narrows a source's schema for reading: to these columns, and those that its options need."""
    if source.schema is None:
        return source
    names = {*columns, *source.named_columns, *source.join_keys(source.joined)}
    schema = {name: dtype for name, dtype in source.schema.items() if name in names}
    return replace(source, schema=schema, units=None, read_as=None, optional=None)


def upstream_sources(source: Source) -> list[Source]:
    """Returns a source's direct and indirect inputs, each after its own inputs."""
    sources = (
        each for input in source.inputs.values() for each in (*upstream_sources(input), input)
    )
    return list({each.name: each for each in sources}.values())


def _check_derived_source(source: Source) -> None:
    context = f"source {source.name!r}"
    for option in ("at", "stream", "topic", *source.format.given()):
        if option != "times" and getattr(source, option) is not None:
            raise DefinitionError(
                f"{context} cannot combine derived= and {option}=: its rows come from its inputs",
                f"Remove {option}=, or move it to an input.",
            )
    if source.has_facts:
        raise DefinitionError(
            f"{context}: derived= requires event_time=",
            "Set event_time= to a time column of the result. In an input without times, the "
            "column __held_since says when each row became valid: return it under another name.",
        )
    for input in upstream_sources(source):
        if input.name == source.name or input.table == source.table:
            raise DefinitionError(
                f"{context} would overwrite its input {input.name!r}",
                "Give the derived source a name and a table of its own.",
            )
    for input in source.inputs.values():
        _check_input(source, input)


def _check_input(source: Source, input: Source) -> None:
    derived, flag = cast(Derivation, source.derived), input.before_image
    if input.keep is not None and (derived.lookback is None or derived.lookback >= input.keep):
        raise DefinitionError(
            f"source {source.name!r} would lose or change rows when keep= deletes old rows of "
            f"its input {input.name!r}",
            "Set a lookback= that is shorter than keep=, so that older days are left as they are.",
        )
    if flag is not None and source.before_image != flag and isinstance(derived, Select):
        names = {token.strip('"').lower() for token in sql_tokens(derived.sql)}
        if flag.lower() not in names:
            raise DefinitionError(
                f"source {source.name!r} would count the retractions in {input.name!r} as events",
                f"Use column {flag!r} in the query: subtract those rows, or return the column and "
                f"set before_image={flag!r}.",
            )


def _set_options(derivation: Derivation) -> None:
    context = type(derivation).__name__
    set_fields(
        derivation,
        inputs=FrozenMap(_name_inputs(context, derivation.inputs)),
        lookback=validate_duration(context, "lookback", derivation.lookback, least=0),
        time_limit=validate_duration(context, "time_limit", derivation.time_limit),
    )


def _unprefixed_name(source: Source) -> str:
    return re.split("[./]", source.name)[-1]


def _name_inputs(context: str, inputs: Any) -> dict[str, Source]:
    sources = list(inputs.values()) if isinstance(inputs, Mapping) else inputs
    is_list = isinstance(sources, list | tuple) and sources
    if not is_list or not all(isinstance(source, Source) for source in sources):
        raise DefinitionError(
            f"{context}: inputs= must list one or more Source objects",
            'Use inputs=[order_lines], or inputs={"lines": order_lines}.',
        )
    names = list(inputs) if isinstance(inputs, Mapping) else [*map(_unprefixed_name, sources)]
    for name in names:
        if not isinstance(name, str) or not name.isidentifier():
            raise DefinitionError(
                f"{context}: {name!r} is not a valid input name",
                'Use letters, digits and underscores, as in inputs={"lines": order_lines}.',
            )
    if len({name.lower() for name in names}) < len(names):  # SQL ignores case
        raise DefinitionError(
            f"{context}: two inputs have the same name",
            'Name them yourself, as in inputs={"ours": a, "theirs": b}.',
        )
    return dict(zip(names, sources, strict=True))
