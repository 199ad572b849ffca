"""Regular expressions by RE2, whose search time is linear in the length of the text."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from typing import Any

from tondo.features.errors import DefinitionError

_GROUP_REFERENCE = re.compile(r"\$\$|\\\\|\$\{(\w+)\}|\\g<(\w+)>|[$\\](\d{1,9})", re.ASCII)
_OTHER_REFERENCE = re.compile(r"\$[A-Za-z_]\w*|\$[&{]|\\[A-Za-z$&]")


class Pattern:
    """A compiled pattern. It searches UTF-8 bytes, which saves converting offsets."""

    def __init__(self, pattern: str) -> None:
        import re2  # most processes never need it

        options = re2.Options()
        options.log_errors = False
        if r"\C" in re.findall(r"\\.", pattern):
            raise DefinitionError(
                rf"the pattern {pattern!r} has \C, which can split a character", "Use . instead."
            )
        try:
            self._regex = re2.compile(pattern.encode(), options)
        except re2.error as error:
            reason = error.args[0]
            reason = reason.decode(errors="replace") if isinstance(reason, bytes) else reason
            raise DefinitionError(
                f"invalid pattern {pattern!r}: {reason}",
                r"Use RE2 syntax, without look-around or backreferences. Escape symbols with \.",
            ) from None
        self._pattern = pattern
        self.group_count: int = self._regex.groups

    def group_index(self, group: Any) -> int:
        """Returns the number of a group, given its number or name. Raises DefinitionError."""
        index = self._regex.groupindex.get(group.encode()) if isinstance(group, str) else group
        if type(index) is not int or not 0 <= index <= self.group_count:
            raise DefinitionError(
                f"group {group!r} not found in the pattern {self._pattern!r}",
                "Put the part in parentheses. Group 0 is the whole match, and $$ is a dollar sign.",
            )
        return index

    def matches(self, text: str) -> bool:
        """Whether the pattern occurs in the text."""
        return self._regex.search(text.encode()) is not None

    def extract(self, text: str, group: int) -> str | None:
        """Returns a group of the first match."""
        match = self._regex.search(text.encode())
        part = None if match is None else match.group(group)
        return None if part is None else part.decode()

    def extract_all(self, text: str) -> list[str]:
        """Returns all matches that do not overlap."""
        return [match.group().decode() for match in self._find_all(text.encode())]

    def replacer(self, template: str, limit: int) -> Callable[[str], str]:
        """Returns a function that replaces up to ``limit`` matches, or all if it is -1."""
        parts = [*self._parse_template(template)]

        def substitute(text: str) -> str:
            data, end = text.encode(), 0
            pieces: list[bytes] = []
            for count, match in enumerate(self._find_all(data), start=1):
                pieces.append(data[end : match.start()])
                pieces += [
                    part if isinstance(part, bytes) else match.group(part) or b"" for part in parts
                ]
                end = match.end()
                if count == limit:
                    break
            return b"".join([*pieces, data[end:]]).decode()

        return substitute

    def _parse_template(self, template: str) -> Iterator[bytes | int]:
        if other := _OTHER_REFERENCE.search(_GROUP_REFERENCE.sub(" ", template)):
            raise DefinitionError(
                f"the replacement {template!r} has the unsupported syntax {other[0]}",
                r"Use $1 or ${name} for a group, $0 for the whole match, $$ for a dollar sign and "
                r"\\ for a backslash.",
            )
        end = 0
        for match in _GROUP_REFERENCE.finditer(template):
            yield template[end : match.start()].encode()
            if group := match[1] or match[2] or match[3]:
                yield self.group_index(int(group) if group.isdigit() else group)
            else:
                yield match[0][0].encode()
            end = match.end()
        yield template[end:].encode()

    def _find_all(self, data: bytes) -> Iterator[Any]:
        last_span = None
        for match in self._regex.finditer(data):
            # The library reports some empty matches twice, and some inside a character.
            span = match.span()
            if span != last_span and (span[0] == len(data) or data[span[0]] & 0xC0 != 0x80):
                yield match
            last_span = span
