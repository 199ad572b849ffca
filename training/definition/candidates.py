"""The ``Candidates`` definition: the items among which a ranking model chooses."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import KW_ONLY, dataclass

from tondo.features.definitions.labels import Label
from tondo.features.errors import DefinitionError
from tondo.features.language.expressions import Expr
from tondo.features.values.checks import check_choice, set_fields
from tondo.training.definition.argument_types import check_fields
from tondo.training.package.python_functions import reject_functions
from tondo.training.spine_definition import Spine

MAX_NEAREST = 5_000


@dataclass(frozen=True, slots=True)
class Nearest:
    """The items whose vectors are nearest to the user's.

    For example: ``Nearest("shop.taste:3")``, or ``Nearest(query="user:vec", items="product:vec")``.

    Args:
        model: A two-tower version of the same project, or a family, for its champion at the time
            of training. The ranker's service must have the towers' features.
        query: Instead of a model, the user's or the request's embedding, as ``"view:feature"``.
        items: The items' embedding, as ``"view:feature"``.
        count: How many items to find.
        metric: ``cosine`` or ``dot``.
        score: A float field of a request view, which Tondo fills with the similarity, so that the
            ranker can use it. It is null for candidates that only a list provided.
    """

    model: str = ""
    _: KW_ONLY
    query: str = ""
    items: str = ""
    count: int = 200
    metric: str = "cosine"
    score: str = ""

    def __post_init__(self) -> None:
        check_fields(self)
        check_choice("Nearest", "metric", self.metric, ("cosine", "dot"))
        if not bool(self.query) == bool(self.items) != bool(self.model):
            raise DefinitionError(
                "Nearest needs either a two-tower model, or both query= and items=",
                'For example: Nearest("shop.taste:3"), or '
                'Nearest(query="user:vec", items="product:vec").',
            )
        if not 0 < self.count <= MAX_NEAREST:
            raise DefinitionError(
                f"Nearest: count must be from 1 to {MAX_NEAREST:,}", "For example: count=200."
            )


@dataclass(frozen=True, slots=True, eq=False)
class Candidates:
    """The items that a ranking model scores when it is asked for the best ``k``.

    Features are written as ``"view:feature"``, and must be in the model's service.

    Args:
        item: The key column of the items.
        catalog: A ``count()``, ``first()`` or ``last()`` of a view of the items. An item exists
            while that count is above 0, or that value is not null.
        lists: Features that list items, such as recent or popular ones, or those of a request view.
        nearest: Adds the nearest items by a two-tower model or by embeddings.
        where: A condition that every candidate must meet, such as ``ref("product:stock") > 0``.
        exclude: Features that list items which are never candidates, such as those already seen.
        negatives: How many of a user's irrelevant candidates to train on, or None for all.
            Validation and test rows have all.
    """

    item: str
    _: KW_ONLY
    catalog: str
    lists: Sequence[str] = ()
    nearest: Nearest | None = None
    where: Expr | None = None
    exclude: Sequence[str] = ()
    negatives: int | None = 50

    def __post_init__(self) -> None:
        check_fields(self, lists=str | tuple[str, ...], exclude=str | tuple[str, ...])
        for name in ("lists", "exclude"):
            value = getattr(self, name)
            set_fields(self, **{name: (value,) if isinstance(value, str) else tuple(value)})
        reject_functions("where= of Candidates", self.where)
        if not self.lists and self.nearest is None:
            raise DefinitionError(
                "Candidates has no source of items",
                'Set lists=["trends:popular"], nearest=Nearest("shop.taste:3"), or both.',
            )
        if self.negatives is not None and self.negatives < 1:
            raise DefinitionError(
                "Candidates: negatives must be at least 1", "To train on all, set negatives=None."
            )


def check_spine(family: str, item: str, spine: Spine, split_columns: tuple[str, ...]) -> None:
    """Raises DefinitionError unless the rows are users, with a label for any of their items."""
    keys = spine.entity_columns
    if not isinstance(spine.label, Label) or item not in keys or len(keys) < 2:
        raise DefinitionError(
            f"{family} has candidates, so it needs a Label by user and {item}",
            f'For example: Label(orders, count() > 0, within=days(7), on=("user_id", "{item}")).',
        )
    for name in ("served", "on_grid", "group"):
        if (value := getattr(spine, name)) and not (name == "group" and {value, item} == {*keys}):
            raise DefinitionError(
                f"{family}: Spine({name}=…) does not apply to a model with candidates",
                f"Remove {name}=. Each user and time has one list.",
            )
    if item in split_columns:
        raise DefinitionError(
            f"{family}: a split by {item} would divide each user's list", "Use a RollingSplit."
        )
