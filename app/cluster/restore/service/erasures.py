"""Applies to a backup, before it becomes the home, the erasures that came after it."""

from __future__ import annotations

import shutil
import sqlite3
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path

from tondo.app.cluster.backup import (
    HOME_FOLDER,
    LostChange,
    build_report_row,
    read_backup_manifest,
    undone_erasures,
)
from tondo.app.errors import TondoError
from tondo.app.governance.erasure import (
    ErasureScope,
    clean,
    read_inventory,
    read_proof,
    read_proofs,
    recover_keys,
)
from tondo.app.installation.compose import Platform, platform_for_copy
from tondo.app.installation.home import Home
from tondo.app.installation.pending_erasures import edit_pending, read_pending
from tondo.app.installation.standing_erasures import (
    edit_ledger,
    follow_definitions,
    rule_lineage,
)
from tondo.app.times import parse_time
from tondo.features.definitions.subject import Subject
from tondo.features.erasures.hashes import KeyHashes
from tondo.features.erasures.ledger import ErasureLedger
from tondo.features.erasures.rules import ErasureRule
from tondo.features.offline.memory import MemoryLake
from tondo.features.system.keyring import Keyring
from tondo.features.system.progress import ProgressCallback

_READ_ERRORS = (TondoError, sqlite3.Error, OSError, ValueError, LookupError)


@dataclass(frozen=True)
class LaterErasures:
    """Applies the erasures that came after a backup, using the current home of ``platform``.

    ``confirm`` gets the reason why erased data may return, and raises unless the user accepts that.
    """

    platform: Platform
    confirm: Callable[[str], None]
    on_progress: ProgressCallback

    def apply(self, backup: Path, staged_home: Path) -> list[LostChange]:
        """Cleans the copy of a backup, and returns rows for the restore's report."""
        home, staged = self.platform.home, Home(staged_home)
        keyring = Keyring(staged.erasure_secrets)
        keyring.replace([*Keyring(home.erasure_secrets).secrets(), *keyring.secrets()])
        rows, known_ids = list[LostChange](), set[str]()
        try:
            undone_ids = set(undone_erasures(home.erasures, staged.erasures, backup))
            known_ids |= _keep_requests(home, staged)
            # An incomplete erasure from before the backup is no less complete after the restore.
            known_ids.update(name for name, _ in _attempts(home) & _attempts(staged))
            ledger = self._read_ledger(keyring)
            known_ids.update(*(ledger.hashes(name).erasures for name in ledger.rules))
            if ledger.rules:
                backed_up_at = parse_time(read_backup_manifest(backup).at)
                copy = platform_for_copy(self.platform, staged_home)
                rows += self._repeat(ledger, copy, backed_up_at)
            _keep_proofs(home, staged, known_ids)
        except _READ_ERRORS as error:
            reason = error.what if isinstance(error, TondoError) else str(error)
            self.confirm(f"the erasures after this backup cannot be applied to it: {reason}")
            return [build_report_row("erasure", "all", "may have to be repeated")]
        if unknown_ids := sorted(undone_ids - known_ids):
            self.confirm(
                f"erasure {', '.join(unknown_ids)} did not clean this backup, and cannot be "
                "repeated because its keys were not remembered"
            )
        for name in sorted(undone_ids):
            if name in unknown_ids or read_proof(home.erasures, name)["state"] != "done":
                rows.append(
                    build_report_row("erasure", name, "must be repeated: tondo features erase")
                )
        for view in sorted({each.view for each in read_pending(staged).stale_views}):
            command = f"tondo features materialize {view.partition('@')[0]} --full"
            rows.append(build_report_row("view", view, f"not rebuilt after an erasure: {command}"))
        return rows

    def _read_ledger(self, keyring: Keyring) -> ErasureLedger:
        """A lake on servers can outlive its home. Then only the backup has its secrets."""
        lake = self.platform.lake() if self.platform.has_lake else MemoryLake()
        lake.keyring = keyring
        return ErasureLedger(lake)

    def _repeat(
        self, ledger: ErasureLedger, copy: Platform, backed_up_at: int
    ) -> Iterator[LostChange]:
        if not copy.settings.state.url:  # or else both have the same ledger
            with edit_ledger(copy) as staged_ledger:
                staged_ledger.merge(ledger)
            follow_definitions(copy)
        merged = ErasureLedger(copy.lake())
        for name, rule in merged.rules.items():
            # All that the backup has about a key that was erased later is from before its erasure.
            hashes = merged.hashes(name).between(backed_up_at, 1 << 62)
            if hashes.erased_at and rule.entity is not None:
                yield from self._erase(copy, rule, hashes)

    def _erase(self, copy: Platform, rule: ErasureRule, hashes: KeyHashes) -> Iterator[LostChange]:
        self.on_progress("looking for erased keys", 0, 0)
        lineage = rule_lineage(read_inventory(copy), rule, include=True)
        entity = lineage.entity
        scope = ErasureScope(copy, Subject.from_keys(entity, ()), lineage, is_backup=True)
        if keys := recover_keys(scope, hashes):
            scope = ErasureScope(copy, Subject.from_keys(entity, keys), lineage, is_backup=True)
            proof = clean(scope, self.on_progress)
            change = f"applied to the backup; keys that it still had: {len(keys):,}"
            yield from (
                build_report_row("erasure", entity.name, c) for c in (change, *proof["left"])
            )


def knows_later_erasures(home: Home, backup: Path) -> bool:
    """Whether a home continues the one that was backed up.

    Then both have the same secret or, if the backup is older than that, the same first change.
    """
    homes = home, Home(backup / HOME_FOLDER)
    secrets = [set(Keyring(each.erasure_secrets).secrets()) for each in homes]
    first_changes = [_first_line(each.changes) for each in homes]
    return bool(secrets[0] & secrets[1]) or first_changes[0] == first_changes[1] != b""


def _first_line(path: Path) -> bytes:
    if not path.is_file():
        return b""
    with path.open("rb") as file:
        return file.readline()


def _attempts(home: Home) -> set[tuple[str, str]]:
    """Returns each erasure's ID with what it has done. Followers' confirmations do not count."""
    return {
        (proof["erasure"], repr((proof["state"], proof.get("places"))))
        for proof in read_proofs(home.erasures)
    }


def _keep_requests(home: Home, staged: Home) -> set[str]:
    """Carries over the erasures that were accepted but have not finished, and returns their IDs."""
    if requests := read_pending(home).requests:
        staged.run.mkdir(exist_ok=True)
        with edit_pending(staged) as pending:
            pending.requests |= {name: replace(each, runs=()) for name, each in requests.items()}
    return set(requests)


def _keep_proofs(home: Home, staged: Home, erasure_ids: set[str]) -> None:
    """Carries over the issued proofs that hold for the restored home too."""
    for path in (home.erasures / f"{name}.json" for name in erasure_ids):
        if path.exists():
            staged.erasures.mkdir(exist_ok=True)
            shutil.copy2(path, staged.erasures)
