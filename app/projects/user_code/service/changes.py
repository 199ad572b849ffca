"""Describes changes to code in plans and diffs, and records them in the audit log."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from difflib import unified_diff
from typing import TYPE_CHECKING

from tondo.app.catalog.model_differences import CODE_FIELD, format_definition_changes
from tondo.app.catalog.resources import Resource
from tondo.app.catalog.results import ChangeSet, ResourceChange, ResourceDiff
from tondo.app.errors import DamagedData
from tondo.app.installation.audit_log.record import try_record_change
from tondo.app.installation.compose import Platform
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.projects.user_code.service.access import KINDS_WITH_CODE, summarize_code
from tondo.app.projects.user_code.service.references import (
    FUNCTION,
    MODEL,
    QUERY,
    CodeReference,
    bundle_digests,
    find_code,
    resource_code,
)
from tondo.app.projects.user_code.service.storing import store_bundles
from tondo.features.user_code.locations import captured_bundle

if TYPE_CHECKING:
    from tondo.features.user_code.bundles import Bundle
    from tondo.features.user_code.listings import BundleListing

_MAX_FILE_NAMES, _MAX_LINE_LENGTH = 5, 200
_CONSTANT = re.compile(r"^(\w+) = (?!lambda\b)(.*)", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class _CodeChange:
    old: CodeReference | None
    new: CodeReference


@contextmanager
def applying_code(platform: Platform, resources: Sequence[Resource]) -> Iterator[None]:
    """Stores the resources' bundles before the block commits them, and audits new code after it."""
    changes_by_resource = _code_changes(platform, resources)
    new_code = [each.new for changes in changes_by_resource.values() for each in changes]
    nested_code = find_code([each.spec for each in resources])
    store_bundles(platform, bundle_digests([*new_code, *nested_code]))
    yield
    for (kind, name), changes in changes_by_resource.items():
        code = [each.new for each in changes if not each.old or each.old.key != each.new.key]
        if code and kind != "ModelFamily":  # for a family, the change itself is that of its code
            try_record_change(platform, kind, name, "apply code", summarize_code(code))


def with_code_notes(
    platform: MetadataStores, resources: Sequence[Resource], change_set: ChangeSet
) -> ChangeSet:
    """Adds a line to a plan for each change to code, files or requirements."""
    code_changes = _code_changes(platform, resources)

    def annotate(change: ResourceChange) -> ResourceChange:
        changes = code_changes.get((change["kind"], change["name"]), ())
        notes = dict.fromkeys(line for each in changes for line in _summary(platform, each))
        return {**change, "consequences": [*notes, *change["consequences"]]}

    return {**change_set, "changes": [annotate(change) for change in change_set["changes"]]}


def with_code_diffs(
    platform: MetadataStores, resources: Sequence[Resource], diffs: Sequence[ResourceDiff]
) -> list[ResourceDiff]:
    """Adds the changes to functions, with a unified diff of their source."""
    code_changes = _code_changes(platform, resources)

    def annotate(diff: ResourceDiff) -> ResourceDiff:
        # A function that is called with different constants has several bundles.
        blocks = dict.fromkeys(
            (*_summary(platform, change), *_source_diff(platform, change))
            for change in code_changes.get((diff["kind"], diff["name"]), ())
            if change.new.kind != QUERY  # a query is among the fields
        )
        lines = [line for block in blocks for line in block]
        return {**diff, "code": lines} if lines else diff

    return [annotate(diff) for diff in diffs]


def _code_changes(
    platform: MetadataStores, resources: Sequence[Resource]
) -> dict[tuple[str, str], list[_CodeChange]]:
    code = {(r.kind, r.name): references for r in resources if (references := resource_code(r))}
    if not code:
        return {}
    with platform.catalog() as catalog:
        applied = {(each.kind, each.name): each for each in catalog.resources(*KINDS_WITH_CODE)}
    return {key: list(_pair(resource_code(applied.get(key)), new)) for key, new in code.items()}


def _pair(old: Sequence[CodeReference], new: Sequence[CodeReference]) -> Iterator[_CodeChange]:
    """Pairs code with its previous version: by digest, and otherwise by name."""
    old_by_key, new_keys = {each.key: each for each in old}, {each.key for each in new}
    unmatched = [each for each in old if each.key not in new_keys]
    for reference in new:
        previous = old_by_key.get(reference.key)
        if previous is None:
            previous = next((each for each in unmatched if each.label == reference.label), None)
            unmatched = [each for each in unmatched if each is not previous]
            yield _CodeChange(previous, reference)
        elif reference.kind == FUNCTION and previous.node != reference.node:
            yield _CodeChange(previous, reference)


def _summary(platform: MetadataStores, change: _CodeChange) -> Iterator[str]:
    label = change.new.label
    if change.new.kind == MODEL:  # the plan lists the changes to its definition
        return
    if change.old is None:
        yield f"new code: {label}"
    elif change.new.kind == QUERY:
        yield f"{label} changed"
    if change.new.kind == QUERY:
        return
    old, new = _read_bundle(platform, change.old), _read_bundle(platform, change.new)
    if change.old is not None:
        old_node, new_node = change.old.node, change.new.node
        if options := [n for n in new_node if n != "digest" and old_node.get(n) != new_node[n]]:
            yield f"{label}: {', '.join(options)} changed"
        if old is None or new is None:
            yield f"{label}: code, files or requirements changed; the old version is not stored"
            return
        if any(old.manifest[part] != new.manifest[part] for part in ("code", "entry", "load")):
            yield f"{label}: {_changed_constants(old.code, new.code) or 'code'} changed"
    old_manifest, new_manifest = (each.manifest if each else {} for each in (old, new))
    for text in _file_changes(old_manifest.get("files", {}), new_manifest.get("files", {})):
        yield f"{label}: {text}"
    old_pins, new_pins = (
        ", ".join(each.get("requirements", ())) or "none" for each in (old_manifest, new_manifest)
    )
    if old_pins != new_pins:
        text = f"requirements changed: {old_pins} ->" if old else "requires"
        yield f"{label}: {text} {new_pins}"


def _changed_constants(old: Mapping[str, str], new: Mapping[str, str]) -> str:
    """Names the variables with new values, or returns "" if anything else differs."""
    before, after = ("".join(code[name] for name in sorted(code)) for code in (old, new))
    if _CONSTANT.sub(r"\1", before) != _CONSTANT.sub(r"\1", after):
        return ""
    changes = sorted({*_CONSTANT.findall(after)} - {*_CONSTANT.findall(before)})
    return f"the value of {', '.join(name for name, _ in changes)}" if changes else ""


def _file_changes(old: Mapping[str, str], new: Mapping[str, str]) -> Iterator[str]:
    names_by_action = {
        "added": new.keys() - old.keys(),
        "changed": {name for name in old.keys() & new.keys() if old[name] != new[name]},
        "removed": old.keys() - new.keys(),
    }
    for action, names in names_by_action.items():
        if names:
            omitted_count = len(names) - _MAX_FILE_NAMES
            suffix = f" and {omitted_count:,} more" if omitted_count > 0 else ""
            yield f"files {action}: {', '.join(sorted(names)[:_MAX_FILE_NAMES])}{suffix}"


def _source_diff(platform: MetadataStores, change: _CodeChange) -> Iterator[str]:
    if change.old is not None and change.old.key == change.new.key:
        return
    bundles = _read_bundle(platform, change.old), _read_bundle(platform, change.new)
    old, new = (bundle.code if bundle else {} for bundle in bundles)
    names = {*old, *new}
    if change.new.kind == MODEL:  # its bundle also has modules that only its fields are made with
        old_used = change.old.node["used"] if change.old else {}
        new_used = change.new.node["used"]
        names = {n for n in {*old_used, *new_used} if old_used.get(n) != new_used.get(n)}
        yield from format_definition_changes({CODE_FIELD: old_used}, {CODE_FIELD: new_used})
    for name in sorted(names):
        old_lines, new_lines = old.get(name, "").splitlines(), new.get(name, "").splitlines()
        for line in unified_diff(old_lines, new_lines, name, name, lineterm=""):
            # A captured constant can fill a line with a megabyte.
            yield f"  {line[:_MAX_LINE_LENGTH]}{'…' * (len(line) > _MAX_LINE_LENGTH)}".rstrip()


def _read_bundle(
    platform: MetadataStores, reference: CodeReference | None
) -> Bundle | BundleListing | None:
    if reference is None:
        return None
    with suppress(DamagedData):
        if listing := platform.code_store().listing(reference.digest):
            return listing
    return captured_bundle(reference.digest)
