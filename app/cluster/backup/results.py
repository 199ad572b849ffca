"""Result types for restores and for erasures in backups."""

from typing import NotRequired, TypedDict


class LostChange(TypedDict):
    """A change that was made after the restored backup was taken.

    ``at`` is an RFC 3339 timestamp in UTC, or null if the time is unknown.
    """

    what: str
    name: str
    change: str
    at: str | None


class BackupCleanup(TypedDict):
    """The number of rows erased from a backup, and a description of any remaining data."""

    rows: int | None
    left: str
    digest: NotRequired[str]
    previousDigest: NotRequired[str]


class ErasedBackup(BackupCleanup):
    """The outcome of an erasure in one backup.

    ``rows`` is null if the backup could not be cleaned, and ``left`` is empty if nothing remains.
    ``digest`` identifies the backup's content after the erasure, and ``previousDigest`` the
    content before it, if that was different.
    """

    backup: str
