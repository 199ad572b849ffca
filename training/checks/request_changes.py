"""Finds out whether a new version would refuse the requests that callers send to the champion."""

from __future__ import annotations

from collections.abc import Iterator

from tondo.features.definitions.plan import ServicePlan
from tondo.features.findings import Finding
from tondo.training.candidates.queries import query_inputs
from tondo.training.package.candidates.plan import CandidatePlan


def request_remarks(old: ServicePlan, new: ServicePlan) -> Iterator[Finding]:
    """Warns if a request with just the keys and fields of ``old`` is invalid for ``new``."""
    return _remarks([*_breaking_changes(old, new)])


def list_request_remarks(old: CandidatePlan, new: CandidatePlan | None) -> Iterator[Finding]:
    """Warns if a request with ``k`` for ``old`` is invalid for ``new``."""
    if new is None:
        return _remarks(["has no candidates"])
    return request_remarks(*(query_inputs(each.plan, each.filled_columns) for each in (old, new)))


def _remarks(changes: list[str]) -> Iterator[Finding]:
    if changes:
        yield Finding(
            "request-change",
            f"This version {', and '.join(changes)}, so it would refuse the champion's requests",
            "If the champion has callers, serve this version under another name until they switch.",
        )


def _breaking_changes(old: ServicePlan, new: ServicePlan) -> Iterator[str]:
    sent, needed = (fields | keys for keys, fields in (old.required_columns, new.required_columns))
    if old.horizon and not (new.horizon and new.horizon.covers(old.horizon)):
        horizons = f"{new.horizon.describe()} ahead" if new.horizon else "nothing"
        yield f"forecasts {horizons}, with other times than the champion's {old.horizon.describe()}"
    for name in sorted({*sent, *needed}):
        kind = "key" if name in new.key_columns else "field"
        # A key that a request view also reads may come among the fields.
        accepted = new.key_columns if name in old.key_columns else new.request_columns
        if name not in sent:
            yield f"needs the {kind} {name}"
        elif name not in needed:
            if name in old.key_columns or name not in new.optional_columns:
                yield f"does not accept {name}"
        elif name not in accepted:
            yield f"needs {name} as a {kind}"
        elif sent[name] != needed[name] and (sent[name], needed[name]) != ("int", "float"):
            yield f"needs {name} as {needed[name]}"
