"""Results of restoring backups and of erasing entities from them."""

from typing import NotRequired

from typing_extensions import TypedDict


class LostChange(TypedDict):
    """A change that a restored backup lacks; ``at`` is RFC 3339 in UTC, or null if unknown."""

    what: str
    name: str
    change: str
    at: str | None


class BackupCleanup(TypedDict):
    """The number of rows erased from a backup, and what could not be erased."""

    rows: int | None
    left: str
    digest: NotRequired[str]


class ErasedBackup(BackupCleanup):
    """The outcome of an erasure in one backup.

    ``rows`` is null if the backup could not be cleaned, and ``left`` is empty if nothing remains.
    ``digest`` identifies the backup's content after the erasure.
    """

    backup: str
