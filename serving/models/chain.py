"""Chains of models that produce one prediction. Each part can read earlier parts' outputs."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from tondo.features.errors import BadInput, Unavailable
from tondo.features.online.blocks import ServedBlock
from tondo.features.online.served import Served
from tondo.serving.inputs.body import Request, Row
from tondo.serving.inputs.degradation import Degradation
from tondo.serving.inputs.fields import Field, suggest_names
from tondo.serving.inputs.plan import RequestShape
from tondo.serving.models.model import RespondingVersion
from tondo.serving.results import AnsweringModel, PredictionDegradation

CHAIN = "chain"
"""The arm reported for a chain's predictions."""
_UNNAMED = RespondingVersion("", 0, CHAIN)
BOOLEAN_WORDS = {"yes": True, "on": True, "no": False, "off": False}
"""Condition strings that also match a boolean, as in YAML 1.1."""


@dataclass(frozen=True, slots=True)
class ChainPart:
    """One model in a chain, referenced by its public name.

    ``reads`` maps request fields to the earlier parts that supply them. The part runs for rows that
    meet all conditions in ``when``, but not all in ``unless``. A condition tests an earlier output
    or a request field against a numeric range or a list of strings.
    """

    name: str
    model: str
    reads: Mapping[str, str] = field(default_factory=dict)
    when: Mapping[str, Sequence[Any]] = field(default_factory=dict)
    unless: Mapping[str, Sequence[Any]] = field(default_factory=dict)

    def should_run(self, values: Mapping[str, Any]) -> bool:
        """Whether the part runs for a row with these request fields and earlier outputs."""
        return _all_match(self.when, values) and not (
            self.unless and _all_match(self.unless, values)
        )

    def may_run(self, values: Mapping[str, Any], outputs: Collection[str]) -> bool:
        """Like ``should_run``, for a row whose earlier ``outputs`` are not known yet."""
        when = {name: each for name, each in self.when.items() if name not in outputs}
        is_excluded = self.unless.keys().isdisjoint(outputs) and _all_match(self.unless, values)
        return _all_match(when, values) and not (self.unless and is_excluded)


def _all_match(conditions: Mapping[str, Sequence[Any]], values: Mapping[str, Any]) -> bool:
    return all(matches(values.get(name), condition) for name, condition in conditions.items())


def is_range(condition: Sequence[Any]) -> bool:
    """Whether a condition is a numeric ``[min, max]`` range."""
    return len(condition) == 2 and all(isinstance(end, int | float) for end in condition)


def _parse_part(part: Mapping[str, Any]) -> ChainPart:
    """Builds a part, expanding strings such as "yes" so that they also match booleans."""

    def add_booleans(condition: Sequence[Any]) -> list[Any]:
        words = (value.lower() for value in condition if isinstance(value, str))
        return [*condition, *(BOOLEAN_WORDS[word] for word in words if word in BOOLEAN_WORDS)]

    conditions: dict[str, Any] = {
        word: {name: add_booleans(condition) for name, condition in part.get(word, {}).items()}
        for word in ("when", "unless")
    }
    return ChainPart(**{**part, **conditions})


def matches(value: Any, condition: Sequence[Any]) -> bool:
    """Whether a value meets one condition."""
    if is_range(condition):
        return isinstance(value, int | float) and condition[0] <= value <= condition[1]
    return value in condition


@dataclass(frozen=True, slots=True)
class Chain:
    """An ordered list of parts. A row's prediction comes from the last part that ran for it.

    With ``weights``, it is the weighted mean of these parts. The log writes a file for each object
    of ``version`` and of ``shapes``, so they are reused.
    """

    parts: tuple[ChainPart, ...]
    weights: Mapping[str, float]
    version: RespondingVersion = _UNNAMED
    shapes: dict[object, tuple[RequestShape, object]] = field(default_factory=dict, compare=False)

    @classmethod
    def from_data(cls, data: Mapping[str, Any], name: str = "") -> Chain:
        """Builds a chain from its serialized resource."""
        version = RespondingVersion(name, 0, CHAIN)
        return cls(tuple(map(_parse_part, data["parts"])), data["weights"], version)


@dataclass(slots=True)
class ChainRun:
    """Collects the outputs of a chain's parts as they run for one request.

    ``load_shape`` loads a part's model. It is called before any part runs, and only for those that
    the request may need. If it raises Unavailable, only the rows that reach this part fail.
    """

    chain: Chain
    request: Request
    load_shape: Callable[[ChainPart], RequestShape]
    shapes: dict[str, RequestShape] = field(default_factory=dict)
    failures: dict[str, Unavailable] = field(default_factory=dict)
    answers: list[dict[str, Any]] = field(init=False)
    versions: dict[str, AnsweringModel] = field(default_factory=dict)
    degradations: dict[str, PredictionDegradation] = field(default_factory=dict)
    made_at: str = ""
    forecast_times: dict[int, str] = field(default_factory=dict)

    def __post_init__(self) -> None:
        if self.request.k:
            raise BadInput('a chain does not accept "k"', "Send it to a model with candidates.")
        self.answers = [{} for _ in self.request.rows]
        names = {part.name for part in self.chain.parts}
        rows = [{**row.entities, **row.request} for row in self.request.rows]
        for part in self.chain.parts:
            if any(part.may_run(row, names) for row in rows):
                self._load(part)
        loaded = {*self.shapes, *self.failures}
        others = (part for part in self.chain.parts if part.name not in loaded)
        # A client may send the fields of all parts, so a typo shows only once all are known.
        while (error := self._unknown_field()) and (other := next(others, None)):
            self._load(other)
        if error and not self.failures:
            raise error

    def _load(self, part: ChainPart) -> None:
        try:
            self.shapes[part.name] = self.load_shape(part)
        except Unavailable as error:
            self.failures[part.name] = error

    def build_part_request(self, part: ChainPart) -> tuple[list[int], Request]:
        """Returns the row indexes that a part applies to, and the request to send to it."""
        if part.name not in self.shapes and part.name not in self.failures:
            return [], self.request._replace(rows=())
        indexes = [
            index
            for index, (row, outputs) in enumerate(
                zip(self.request.rows, self.answers, strict=True)
            )
            if part.should_run({**row.entities, **row.request, **outputs})
        ]
        if not indexes:
            return [], self.request._replace(rows=())
        if part.name in self.failures:
            raise self.failures[part.name]
        rows, shape = list[Row](), self.shapes[part.name]
        keys, fields = ({spec.name for spec in group} for group in (shape.keys, shape.fields))
        fields |= {key.name for key in shape.shared}
        for row, outputs in ((self.request.rows[k], self.answers[k]) for k in indexes):
            inputs = {
                # Another part's key may be a field of this one, such as its event id.
                **{n: v for n, v in row.entities.items() if n in fields},
                **{n: v for n, v in row.request.items() if n in fields},
                **{name: outputs.get(source) for name, source in part.reads.items()},
            }
            rows.append(Row({n: v for n, v in row.entities.items() if n in keys}, inputs))
        return indexes, self.request._replace(rows=tuple(rows))

    def note(self, part: ChainPart, indexes: Sequence[int], response: Mapping[str, Any]) -> None:
        """Records a part's response."""
        for index, prediction in zip(indexes, response["predictions"], strict=True):
            self.answers[index][part.name] = prediction
        if "forecast_times" in response:
            self.made_at = response["made_at"]
            self.forecast_times |= zip(indexes, response["forecast_times"], strict=True)
        self.versions[part.name] = response["model"]
        if response["degradation"]["level"]:
            self.degradations[part.name] = response["degradation"]

    def predictions(self) -> list[Any]:
        """Returns the chain's prediction for each row."""
        return [self._combine_outputs(outputs) for outputs in self.answers]

    def response_times(self) -> dict[str, object]:
        """Returns the times of each row's last part that is a forecast, if there is one."""
        times = [*map(self.forecast_times.get, range(len(self.answers)))]
        return {"made_at": self.made_at, "forecast_times": times} if self.made_at else {}

    def degradation(self) -> Degradation:
        """Returns the worst degradation of any part, naming features ``part.feature``."""
        level = max((entry["level"] for entry in self.degradations.values()), default=0)
        features = {
            f"{part}.{name}": problem
            for part, entry in self.degradations.items()
            for name, problem in entry["features"].items()
        }
        reasons = (each.get("reason") for each in self.degradations.values() if each["level"] < 4)
        return Degradation(level, features, reason=next(filter(None, reasons), ""))

    def shape(self) -> RequestShape:
        """Returns the combined request shape. The parts' outputs are logged as features."""
        key = *self.shapes, *map(id, self.shapes.values())
        if key not in self.chain.shapes:  # with the parts' shapes, so that their ids stay in use
            self.chain.shapes[key] = self._combine_shapes(), [*self.shapes.values()]
        return self.chain.shapes[key][0]

    def _combine_shapes(self) -> RequestShape:
        keys = {spec.name: spec for shape in self.shapes.values() for spec in shape.keys}
        fields = tuple(spec for name, spec in self._fields().items() if name not in keys)
        outputs = [(part.name, f"{part.name}_version") for part in self.chain.parts]
        return RequestShape(
            service=self.chain.version.family,
            keys=tuple(keys.values()),
            fields=fields,
            outputs=tuple(output for pair in outputs for output in pair),
            dtypes=("float", "int") * len(outputs),
            roles=tuple(pair[0] for pair in outputs for _ in pair),
            times=frozenset(),
            replay=any(shape.replay for shape in self.shapes.values()),
        )

    def served(self, q: int) -> ServedBlock:
        """Returns each part's output and version as feature values for the log."""
        return ServedBlock.from_rows([self._to_feature_row(each, q) for each in self.answers])

    def _to_feature_row(self, outputs: Mapping[str, Any], query_time: int) -> Served:
        values: list[Any] = []
        for part in self.chain.parts:
            output = outputs.get(part.name)
            version = self.versions[part.name]["version"] if part.name in outputs else None
            values += [output if isinstance(output, int | float) else None, version]
        states = ["absent" if value is None else "value" for value in values]
        return Served(values, states, ["none"] * len(values), {}, query_time)

    def _combine_outputs(self, outputs: Mapping[str, Any]) -> Any:
        if not outputs:
            raise BadInput(
                "a row does not match the conditions of any part of the chain",
                "Add a part without conditions to the chain.",
            )
        weights = {name: w for name, w in self.chain.weights.items() if name in outputs}
        if not weights:
            return outputs[list(outputs)[-1]]
        return sum(outputs[name] * w for name, w in weights.items()) / sum(weights.values())

    def _fields(self) -> dict[str, Field]:
        """Returns the request fields that are not supplied by an earlier part."""
        return {
            spec.name: spec
            for part in self.chain.parts
            if part.name in self.shapes
            for spec in self.shapes[part.name].fields
            if spec.name not in part.reads
        }

    def _unknown_field(self) -> BadInput | None:
        keys = {key.name for shape in self.shapes.values() for key in shape.keys}
        shared_keys = (key.name for shape in self.shapes.values() for key in shape.shared)
        fields = {*self._fields(), *shared_keys}
        conditions = {n for part in self.chain.parts for n in (*part.when, *part.unless)}
        conditions -= {part.name for part in self.chain.parts}
        for row in self.request.rows:
            for values, valid_names in ((row.entities, keys), (row.request, fields | conditions)):
                for name in values:
                    if name not in valid_names:
                        hint = suggest_names(name, [*valid_names])
                        return BadInput(f"unknown field {name!r}", hint)
        return None
