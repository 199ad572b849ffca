"""Searches for the key in project data files that were uploaded or applied for training.

Matching files are reported but not modified, because they belong to the user and model code may
read them.
"""

from __future__ import annotations

import re
import shutil
from collections.abc import Iterator, Sequence
from itertools import chain, product
from pathlib import Path
from tempfile import TemporaryDirectory

import pyarrow.compute as pc

from tondo.app.errors import BadInput
from tondo.app.governance.erasure.service.scope import ErasureScope
from tondo.app.models.runs import uploaded_project
from tondo.app.projects.user_code import bundle_digests, resource_code
from tondo.features.definitions.subject import Subject
from tondo.features.erasures.pattern_search import PatternSet
from tondo.features.reading.files import DataFile, data_file, file_digest
from tondo.features.reading.format import Format
from tondo.features.reading.table import MultiFileTable
from tondo.features.user_code.listings import BundleListing
from tondo.features.user_code.store import CodeStore
from tondo.features.user_code.unpacking import remove_unpacked

_WORD_CHARACTER = re.compile(rb"[\w.]")


def uploaded_files_with_key(scope: ErasureScope) -> Iterator[str]:
    """Yields uploaded data files that contain the entity's rows, skipping unrelated projects."""
    verdicts = map(scope.lineage.table, scope.lineage.tables)
    columns = chain(scope.subject.columns, *(verdict.erased for verdict in verdicts))
    subject = scope.subject.with_key_columns(columns)
    match_cache: dict[tuple[str, str, str], bool] = {}  # most runs upload the same files
    for file in _data_files(scope):
        cache_key = file.name, repr(file.folders), file_digest(file.path)
        if cache_key not in match_cache:
            match_cache[cache_key] = _has_key(file, subject)
        if match_cache[cache_key]:
            yield str(file.path)
    yield from _stored_files_with_key(scope, subject)


def _stored_files_with_key(scope: ErasureScope, subject: Subject) -> Iterator[str]:
    """Yields the locations of such files in the code of models, whether applied now or earlier."""
    with scope.platform.catalog() as catalog:
        families = [*catalog.replaced("ModelFamily"), *catalog.resources("ModelFamily")]
    families = [each for each in families if each.project in scope.consumer_projects]
    store, verdicts = scope.platform.code_store(), dict[str, bool]()
    for digest in sorted(bundle_digests(each for f in families for each in resource_code(f))):
        if (listing := store.listing(digest)) is None:
            continue
        missing_files = store.missing_files(listing)
        for name, checksum in listing.files.items():
            if checksum not in (*verdicts, *missing_files):
                verdicts[checksum] = _stored_file_has_key(store, listing, name, subject)
        if missing_files or any(map(verdicts.get, listing.sizes)):
            remove_unpacked(digest)
    yield from (store.file_location(checksum) for checksum, has_key in verdicts.items() if has_key)


def _stored_file_has_key(
    store: CodeStore, listing: BundleListing, name: str, subject: Subject
) -> bool:
    with TemporaryDirectory() as folder:
        try:
            file = data_file(Path(folder, name))
        except BadInput:  # not a data file
            return False
        file.path.parent.mkdir(parents=True, exist_ok=True)
        with store.open_file(listing.files[name]) as source, file.path.open("wb") as target:
            shutil.copyfileobj(source, target)
        return _has_key(file, subject)


def _data_files(scope: ErasureScope) -> Iterator[DataFile]:
    for run_dir, verdict in scope.runs():
        project = uploaded_project(scope.platform.home, run_dir.name)
        if project is None or (
            verdict.projects and verdict.projects.isdisjoint(scope.consumer_projects)
        ):
            continue
        for path in sorted(filter(Path.is_file, project.rglob("*"))):
            try:
                yield data_file(path)
            except BadInput:  # not a data file
                continue


def _has_key(file: DataFile, subject: Subject) -> bool:
    try:
        table = MultiFileTable.from_files([file], {}, Format())
        subject = _match_header(subject, table.schema.names)
        return any(pc.any(subject.row_mask(rows)).as_py() for rows in table.tables())
    except BadInput:
        return _may_have_key(file, subject)


def _match_header(subject: Subject, header: Sequence[str]) -> Subject:
    """Maps the subject's key columns to a file's header names, such as ``Customer ID``."""

    def find_header_names(name: str) -> list[str]:
        return [column for column in header if _normalize_name(column) == _normalize_name(name)]

    return subject.with_key_columns(
        chain(*(product(*map(find_header_names, names)) for names in subject.columns))
    )


def _may_have_key(file: DataFile, subject: Subject) -> bool:
    """Checks whether an unparseable data file may contain the key."""
    if file.compression or file.kind not in ("csv", "json"):
        return True
    content = file.path.read_bytes()
    keys = [{str(part).encode() for part in key} for key in subject.keys]
    words = {
        word
        for start, word in PatternSet(chain(*keys)).find(content)
        if not (start and _WORD_CHARACTER.match(content, start - 1))
        and not _WORD_CHARACTER.match(content, start + len(word))
    }
    return any(parts <= words for parts in keys)


def _normalize_name(name: str) -> str:
    return re.sub(r"[\W_]", "", name).casefold()
