"""Detects string keys and ids that an export has mangled, such as 7 becoming 7.0."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator

import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.findings import Finding

_LOST_DIGITS = "is in scientific notation (like 1.2E+11), so digits were lost"
_SUSPICIOUS_FORMATS = {
    r"^\d+\.0$": "is formatted as a float (7.0 does not match 7)",
    r"^\d\.\d+[Ee]\+\d+$": _LOST_DIGITS,
    r"^[\s\x{A0}]|[\s\x{A0}]$": "has leading or trailing whitespace",
}
_SUSPICIOUS_PATTERN = "|".join(_SUSPICIOUS_FORMATS)


def key_spelling_remarks(
    batches: Iterable[pa.Table | pa.RecordBatch], label: str, *, can_refuse: bool = False
) -> Iterator[Finding]:
    """Reports suspiciously formatted keys. ``label`` names the data in the message.

    With ``can_refuse``, lost digits are a proof, since different keys have become one.
    """
    counts = Counter[tuple[str, str]]()
    for batch in batches:
        for name, column in zip(batch.schema.names, batch.columns, strict=True):
            keys = column.cast(pa.string())
            suspicious_keys = keys.filter(pc.match_substring_regex(keys, _SUSPICIOUS_PATTERN))
            for pattern, problem in _SUSPICIOUS_FORMATS.items() if len(suspicious_keys) else ():
                counts[name, problem] += pc.sum(
                    pc.match_substring_regex(suspicious_keys, pattern)
                ).as_py()
    for (name, problem), count in (+counts).items():
        is_proof = can_refuse and problem == _LOST_DIGITS
        yield Finding(
            "key-spelling",
            f"in {count:,} of the rows in {label}, column {name} {problem}. Keys and ids match "
            "only if the strings are identical",
            "Export that column as text" if is_proof else "",
            name,
            "error" if is_proof else "warning",
        )
