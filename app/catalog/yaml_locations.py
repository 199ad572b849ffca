"""Parses YAML documents and tracks the line and column of each field."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import yaml

from tondo.app.errors import BadInput
from tondo.features.values.yaml_text import StrictYamlLoader, YamlTooLarge


@dataclass(frozen=True, slots=True)
class YamlDocument:
    """A parsed YAML document, with its node tree for looking up source locations."""

    file: str
    data: Any
    node: yaml.Node

    @property
    def address(self) -> str:
        """The resource's ``Kind/name``, or "" if the document is not a resource."""
        metadata = self.data.get("metadata") if isinstance(self.data, Mapping) else None
        return (
            f"{self.data.get('kind')}/{metadata.get('name')}"
            if isinstance(metadata, Mapping)
            else ""
        )

    def place(self, *path: object) -> str:
        """Returns ``file:line:column`` for the field at ``path``, or for its nearest ancestor."""
        return _format_location(self.file, self._locate(path)[0])

    def is_blank(self, *path: object) -> bool:
        """Returns whether the field at ``path`` is blank. An explicit ``null`` is not blank."""
        return bool(self._locate(path)[1].value == "")

    def _locate(self, path: tuple[object, ...]) -> tuple[yaml.Mark, yaml.Node]:
        mark, node = self.node.start_mark, self.node
        for part in path:
            child = _find_child(node, part)
            if child is None:
                break
            mark, node = child
        return mark, node


def read_documents(text: str, file: str) -> list[YamlDocument]:
    """Parses the non-empty YAML documents in ``text``. Raises BadInput with the location."""
    documents = []
    try:
        loader = StrictYamlLoader(text)
        while loader.check_node():
            node = loader.get_node()
            assert node is not None
            documents.append(YamlDocument(file, loader.construct_document(node), node))
    except YamlTooLarge as error:
        raise BadInput(
            f"{_format_location(file, error.problem_mark)}: the file is too large: {error.problem}",
            "Split it into several files, or use fewer aliases and levels.",
        ) from None
    except yaml.MarkedYAMLError as error:
        location = _format_location(file, error.problem_mark)
        raise BadInput(f"{location}: invalid YAML: {error.problem}", _SYNTAX_HINT) from None
    except yaml.YAMLError as error:
        raise BadInput(f"{file} is not valid YAML: {error}", _SYNTAX_HINT) from None
    return [document for document in documents if document.data is not None]


_SYNTAX_HINT = "Fix the YAML syntax error and try again."


def _find_child(node: yaml.Node, part: object) -> tuple[yaml.Mark, yaml.Node] | None:
    """Returns the start position and value node of a mapping field or list item."""
    if isinstance(node, yaml.MappingNode):
        for key, value in reversed(node.value):  # an explicit key overrides a merged one
            if key.value == str(part):
                return key.start_mark, value
    if isinstance(node, yaml.SequenceNode) and isinstance(part, int) and part < len(node.value):
        return node.value[part].start_mark, node.value[part]
    return None


def _format_location(file: str, mark: yaml.Mark | None) -> str:
    return file if mark is None else f"{file}:{mark.line + 1}:{mark.column + 1}"
