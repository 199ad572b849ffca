"""A table with many kept snapshots, without the hours that they would take to make."""

from __future__ import annotations

from tondo.features.offline.iceberg import IcebergLake


def keep_snapshots(lake: IcebergLake, name: str, count: int) -> None:
    """Gives a table that has a few snapshots so many, each with a summary of usual length."""
    table = lake._metadata_store.load(name)
    old = table.metadata
    last = old.snapshots[-1]
    made = [
        last.model_copy(update={"snapshot_id": number + 1})
        for number in range(count - len(old.snapshots))
    ]
    log = [old.snapshot_log[-1].model_copy(update={"snapshot_id": one.snapshot_id}) for one in made]
    lake._metadata_store.commit(
        table,
        old.model_copy(
            update={
                "snapshots": [*made, *old.snapshots],
                "snapshot_log": [*log, *old.snapshot_log],
            }
        ),
    )
