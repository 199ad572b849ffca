"""The parts from which an operation's request is declared.

A request's fields are the one source of its parameters, defaults and help. The HTTP route, the
agents' tool, the method of ``Store`` and the command's options follow from them.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated, Any

from pydantic import BaseModel, ConfigDict, Field
from pydantic.alias_generators import to_camel


class Request(BaseModel):
    """A request body. Over HTTP, its fields are in camel case unless they have an alias."""

    model_config = ConfigDict(extra="forbid", alias_generator=to_camel)


def doc(help: str, **options: Any) -> Any:
    """Annotates a field with its help. ``options`` are those of pydantic's ``Field``."""
    return Field(description=help, **options)


@dataclass(frozen=True, slots=True)
class Accepts:
    """Marks a field that takes more in Python than JSON can carry.

    Attributes:
        conversion: The function in ``app/client/conversions.py`` that converts an argument.
        type: The argument's type, as the method's signature shows it.
    """

    conversion: str
    type: str


@dataclass(frozen=True, slots=True)
class Option:
    """How a command spells a field, if not as the field's name in JSON, with dashes."""

    flags: str = ""
    metavar: str = ""


@dataclass(frozen=True, slots=True)
class Internal:
    """Marks a field that the client fills in, which is no option of a method or a command."""


_TIME = Option(metavar="TIME")
Duration = Annotated[str, Accepts("duration", "DurationLike"), _TIME]
Time = Annotated[str, Accepts("time", "TimestampLike"), _TIME]
TimeOrLookback = Annotated[str, Accepts("time_or_lookback", "DurationLike | TimestampLike"), _TIME]
Names = Annotated[list[str], Accepts("names", "Iterable[str]")]
Row = Annotated[dict[str, Any], Accepts("row", "Mapping[str, Any] | None")]
Reason = Annotated[str, doc("The reason, for the audit log.")]
Family = Annotated[str, Accepts("family", "str | CanvasModel")]
ServedModel = Annotated[
    Family, doc("The name under which the model is served, by default its family's.")
]
Version = Annotated[str, Accepts("version", "VersionLike")]
ResourceKind = Annotated[str, doc("The resource kind, such as Deployment. It may be plural.")]
ResourceName = Annotated[str, Accepts("name", "str | Definition | CanvasModel")]
Address = Annotated[str, Accepts("address", "str | Definition | CanvasModel")]
AppliedView = Annotated[str, Accepts("applied", "str | FeatureView")]
AppliedSource = Annotated[str, Accepts("applied", "str | Source")]
SourceToApply = Annotated[
    str,
    Accepts("applied_or_new", "str | Source"),
    doc("The source's name. In Python, also the source, which is applied if it is new."),
]
AppliedFeatures = Annotated[
    str,
    Accepts("applied_features", "FeatureSelection"),
    doc("An applied feature service, or `view:feature,view:*`."),
]
Table = Annotated[str, Accepts("table", "str | Source")]
