"""Several models that give one answer: each part may read the answers of those before it."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from tondo.features.errors import BadInput
from tondo.features.online import Served
from tondo.serving.inputs.body import Request, Row
from tondo.serving.inputs.degradation import Degradation
from tondo.serving.inputs.fields import Field, near_names
from tondo.serving.inputs.plan import RequestShape
from tondo.serving.results import AnsweringModel, PredictionDegradation

CHAIN = "chain"
"""The arm of answers that several models have given together."""
FLAGS = {"yes": True, "on": True, "no": False, "off": False}
"""Words in conditions that match both that text and, as in YAML 1.1, a boolean."""


@dataclass(frozen=True, slots=True)
class Part:
    """A model of a chain, by its public name.

    ``reads`` names request fields that get the answer of an earlier part. It is asked for the rows
    that fulfil all conditions in ``when``, but not all in ``unless``: for an earlier part or a
    request field, two numbers that the value is between, or texts that it is one of.
    """

    name: str
    model: str
    reads: Mapping[str, str] = field(default_factory=dict)
    when: Mapping[str, Sequence[Any]] = field(default_factory=dict)
    unless: Mapping[str, Sequence[Any]] = field(default_factory=dict)

    def is_asked(self, values: Mapping[str, Any]) -> bool:
        """Whether it is asked for a row with these request fields and earlier answers."""
        return _hold(self.when, values) and not (self.unless and _hold(self.unless, values))


def _hold(conditions: Mapping[str, Sequence[Any]], values: Mapping[str, Any]) -> bool:
    return all(_fits(values.get(name), allowed) for name, allowed in conditions.items())


def is_range(allowed: Sequence[Any]) -> bool:
    """Whether the values of a condition are the two ends of a range of numbers."""
    return len(allowed) == 2 and all(isinstance(end, int | float) for end in allowed)


def _with_flags(part: Mapping[str, Any]) -> Part:
    """A part whose conditions also have the booleans that their words can mean."""

    def extended(allowed: Sequence[Any]) -> list[Any]:
        words = (value.lower() for value in allowed if isinstance(value, str))
        return [*allowed, *(FLAGS[word] for word in words if word in FLAGS)]

    conditions: dict[str, Any] = {
        word: {name: extended(allowed) for name, allowed in part.get(word, {}).items()}
        for word in ("when", "unless")
    }
    return Part(**{**part, **conditions})


def _fits(value: Any, allowed: Sequence[Any]) -> bool:
    if is_range(allowed):
        return isinstance(value, int | float) and allowed[0] <= value <= allowed[1]
    return value in allowed


@dataclass(frozen=True, slots=True)
class Chain:
    """The parts in their order. The answer is that of the last part that was asked for a row.

    With ``weights``, it is the weighted mean of these parts.
    """

    parts: tuple[Part, ...]
    weights: Mapping[str, float]

    @classmethod
    def of(cls, data: Mapping[str, Any]) -> Chain:
        """A chain from the data of its resource."""
        return cls(tuple(map(_with_flags, data["parts"])), data["weights"])


@dataclass(slots=True)
class Together:
    """The answers to the rows of a request, while the parts are asked one after the other."""

    chain: Chain
    request: Request
    shapes: Mapping[str, RequestShape]
    answers: list[dict[str, Any]] = field(init=False)
    versions: dict[str, AnsweringModel] = field(default_factory=dict)
    degradations: dict[str, PredictionDegradation] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self.answers = [{} for _ in self.request.rows]
        self._refuse_unknown()

    def rows_for(self, part: Part) -> tuple[list[int], Request]:
        """The places of the rows for which a part is asked, and its request."""
        places, rows, shape = list[int](), list[Row](), self.shapes[part.name]
        keys, fields = ({one.name for one in some} for some in (shape.keys, shape.fields))
        for place, (row, answers) in enumerate(zip(self.request.rows, self.answers, strict=True)):
            values = {**row.entities, **row.request, **answers}
            if part.is_asked(values):
                read = {name: answers.get(earlier) for name, earlier in part.reads.items()}
                given = {**{n: v for n, v in row.request.items() if n in fields}, **read}
                rows.append(Row({n: v for n, v in row.entities.items() if n in keys}, given))
                places.append(place)
        return places, self.request._replace(rows=tuple(rows))

    def note(self, part: Part, places: Sequence[int], answer: Mapping[str, Any]) -> None:
        """Keeps what a part has answered."""
        for place, prediction in zip(places, answer["predictions"], strict=True):
            self.answers[place][part.name] = prediction
        self.versions[part.name] = answer["model"]
        if answer["degradation"]["level"]:
            self.degradations[part.name] = answer["degradation"]

    def predictions(self) -> list[Any]:
        """The answer to each row."""
        return [self._answer(answers) for answers in self.answers]

    def degradation(self) -> Degradation:
        """The worst of all parts, with their features as ``part.feature``."""
        level = max((each["level"] for each in self.degradations.values()), default=0)
        features = {
            f"{part}.{name}": what
            for part, each in self.degradations.items()
            for name, what in each["features"].items()
        }
        return Degradation(level, features)

    def shape(self, name: str) -> RequestShape:
        """The keys and fields of all parts. Instead of features, the log has their answers."""
        keys = {one.name: one for shape in self.shapes.values() for one in shape.keys}
        own = tuple(one for name, one in self._fields().items() if name not in keys)
        outputs = [(part.name, f"{part.name}_version") for part in self.chain.parts]
        return RequestShape(
            service=name,
            keys=tuple(keys.values()),
            fields=own,
            outputs=tuple(output for pair in outputs for output in pair),
            dtypes=("float", "int") * len(outputs),
            roles=tuple(pair[0] for pair in outputs for _ in pair),
            times=frozenset(),
            replay=any(shape.replay for shape in self.shapes.values()),
        )

    def served(self, q: int) -> list[Served]:
        """The answers of all parts and their versions, as the log has features."""
        return [self._served(answers, q) for answers in self.answers]

    def _served(self, answers: Mapping[str, Any], q: int) -> Served:
        values: list[Any] = []
        for part in self.chain.parts:
            answer = answers.get(part.name)
            version = self.versions[part.name]["version"] if part.name in answers else None
            values += [answer if isinstance(answer, int | float) else None, version]
        states = ["absent" if value is None else "value" for value in values]
        return Served(values, states, ["none"] * len(values), {}, q)

    def _answer(self, answers: Mapping[str, Any]) -> Any:
        if not answers:
            raise BadInput(
                "no part answers one of the rows", "Add a part without conditions to the chain."
            )
        weights = {name: w for name, w in self.chain.weights.items() if name in answers}
        if not weights:
            return answers[list(answers)[-1]]
        return sum(answers[name] * w for name, w in weights.items()) / sum(weights.values())

    def _fields(self) -> dict[str, Field]:
        """The request fields, without those that a part reads from another one."""
        return {
            one.name: one
            for part in self.chain.parts
            for one in self.shapes[part.name].fields
            if one.name not in part.reads
        }

    def _refuse_unknown(self) -> None:
        keys = {one.name for shape in self.shapes.values() for one in shape.keys}
        fields = {*self._fields()}
        conditions = {n for part in self.chain.parts for n in (*part.when, *part.unless)}
        conditions -= {part.name for part in self.chain.parts}
        for row in self.request.rows:
            for given, known in ((row.entities, keys), (row.request, fields | conditions)):
                for name in given:
                    if name not in known:
                        raise BadInput(f"field {name!r} is not known", near_names(name, [*known]))
