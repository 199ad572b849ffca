"""Redacts row values from stored messages, because data erasure does not cover those messages.

The original caller still receives the full error. Both functions are idempotent.
"""

from __future__ import annotations

import re

_REDACTED_PLACEHOLDER = "(details not recorded)"
_ROW_DATA_PATTERN = re.compile(
    r"""(
        \bcolumn\ (?:'[^']*'|"[^"]*")(?:,\ row\ \d+|\ is\ not\ \S+|\ mixes\ types)?:\  # a bad value
        | \ cannot\ be\ read\ as\ [\w ]+:\  # parsers quote the line
        | ,\ which\ has\ the\ values\  # of a label
        | \n\ \ row:\  # the example of a leak in a derived table
        | \ failed\ its\ trial\ run\n  # a function's sample arguments
        | \brows\ have\ the\ label\ (?=['"])
    ).*""",
    re.VERBOSE | re.DOTALL,
)
"""Matches the phrases in Tondo's messages that precede row data, quoted or not."""
_COLUMN_OR_QUOTED_PATTERN = re.compile(
    r"""(?P<column>column '[^']*')"""
    r"""|(?<!\w)b?(?P<quote>['"])(?:\\.?|[^\\])*?(?:(?P=quote)(?!\w)|$)""",
    re.DOTALL,
)
_VALUE_ERROR_PATTERN = re.compile(r"\b(?:KeyError|ValueError|Arrow[A-Z]\w+): .*", re.DOTALL)
_THIRD_PARTY_ERROR_PATTERN = re.compile(
    r"\b([A-Z]\w*(?:Error|Exception)|Arrow[A-Z]\w+): .*", re.DOTALL
)


def redact_row_values(text: str) -> str:
    """Redacts row values for a status or alert, keeping the names needed to act on it."""
    text = _ROW_DATA_PATTERN.sub(rf"\1{_REDACTED_PLACEHOLDER}", text)
    return _VALUE_ERROR_PATTERN.sub(lambda error: _redact_quoted(error[0]), text)


def redact_all_values(text: str) -> str:
    """Redacts row values, quoted strings and third-party error text for the audit log."""
    return _redact_quoted(_THIRD_PARTY_ERROR_PATTERN.sub(r"\1", redact_row_values(text)))


def _redact_quoted(text: str) -> str:
    return _COLUMN_OR_QUOTED_PATTERN.sub(lambda match: match["column"] or "'…'", text)
