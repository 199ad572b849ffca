"""Checks that the conditions of chains can hold for the requests that their models take."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from tondo.app.catalog.resources import Resource
from tondo.app.errors import DefinitionError
from tondo.app.projects.service.loading.source_lines import places_of
from tondo.features.values.naming import did_you_mean
from tondo.serving.models.chain import FLAGS, is_range


def check_chain(chain: Resource, fields: Mapping[str, Mapping[str, str]]) -> Iterator[str]:
    """Yields warnings for names that match nothing; raises DefinitionError for impossible values.

    ``fields`` has the types of the keys and request fields of each model for which they are known.
    """
    parts = chain.spec["parts"]
    names = [part["name"] for part in parts]
    types = {name: kind for part in parts for name, kind in fields.get(part["model"], {}).items()}
    for number, part in enumerate(parts):
        known = {**types, **dict.fromkeys(names[:number], "answer")}
        for word in ("when", "unless"):
            for name, allowed in part[word].items():
                what = f"{word}.{name} of the part {part['name']}"
                path = ("spec", "parts", number, word, name)
                if name in names and name not in known:
                    problem = "that part has not answered yet", "Name an earlier part."
                else:
                    problem = _impossible(allowed, known.get(name, ""))
                if problem[0]:
                    never = f"{_place(chain, path)}: {what} can never hold: {problem[0]}"
                    raise DefinitionError(never, problem[1])
                if name not in known:
                    yield (
                        f"{_place(chain, path)}: {what} names neither an earlier part nor a known "
                        f"key or request field of the models, so it only holds for requests that "
                        f"add the field {name!r}. {did_you_mean(name, known, 'names')}"
                    )
        own = fields.get(part["model"])
        for name in part["reads"]:
            if own is not None and name not in own:
                yield (
                    f"{_place(chain, ('spec', 'parts', number, 'reads', name))}: {part['model']} "
                    f"has no request field {name!r} to read an answer into. "
                    f"{did_you_mean(name, own, 'fields')}"
                )


def _place(chain: Resource, path: Sequence[Any]) -> str:
    place = places_of(chain, *path)[-1] if chain.origin else ""
    return f"{place}: {chain.address}" if place else chain.address


def _impossible(allowed: Sequence[Any], dtype: str) -> tuple[str, str]:
    """Why a value of this type never equals one of the allowed ones, and a hint; else no texts."""
    texts = [value for value in allowed if isinstance(value, str)]
    numbers = [value for value in allowed if not isinstance(value, str)]
    if dtype == "str" and numbers:
        return f"the field is text, but {numbers[0]:g} is not", "Put the values in quotes."
    if dtype == "bool" and (
        any(text.lower() not in FLAGS for text in texts) or not {0, 1} >= set(numbers)
    ):
        return "the field is a boolean", "Write [true] or [false]."
    if dtype in ("int", "float") and texts and not all(text.lower() in FLAGS for text in texts):
        return (
            f"the field is a number, but {texts[0]!r} is text",
            "Write numbers without quotes and without leading zeros.",
        )
    if dtype == "answer" and texts:
        return f"answers are numbers, but {texts[0]!r} is text", "Write a range such as [0.4, 0.6]."
    if is_range(allowed) and allowed[0] > allowed[1]:
        return (
            f"two numbers are a range, and none is between {allowed[0]:g} and {allowed[1]:g}",
            "Write the smaller number first.",
        )
    return "", ""
