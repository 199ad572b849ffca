"""Finds the composite keys that contain an entity's key by listing an online store."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, cast

from tondo.app.errors import BadInput
from tondo.app.governance.erasure.service.scope import ErasureScope, entity_views
from tondo.features.online.scanning import ScannableStore, scan_head_entities
from tondo.features.values.keys import decode_key

_TableRow = tuple[str, dict[str, Any]]


def stored_composite_keys(scope: ErasureScope) -> tuple[list[_TableRow], list[str]]:
    """Returns each such key as a row of its view's source, and the views that cannot be listed."""
    if (store := scope.online_store()) is None:
        return [], []
    rows, unlisted_views = list[_TableRow](), []
    for view_id in entity_views(store):
        for view in (each.item for each in scope.inventory.view_versions(view_id)[-1:]):
            names = view.event_key_columns
            parts = [key for key in scope.lineage.view_key_columns(view) if len(key) < len(names)]
            subject = scope.subject.with_key_columns(parts)
            try:
                for key in scan_keys(cast(ScannableStore, store), view_id) if parts else ():
                    if subject.is_in(row := dict(zip(names, decode_key(key), strict=True))):
                        rows.append((view.source.table, row))
            except BadInput:  # the store keeps only a hash of a long key
                unlisted_views.append(view.name)
    return rows, unlisted_views


def scan_keys(store: ScannableStore, view_id: str) -> Iterator[bytes]:
    """Yields the keys in all versions of a view, some of them several times."""
    for version in store.versions(view_id):
        yield from scan_head_entities(store, version)
        for layer in store.entry(version).layers:
            yield from (key for key, _ in store.scan_layer(version, layer))
