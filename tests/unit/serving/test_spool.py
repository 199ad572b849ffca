"""Records pass from the spool into the lake exactly once, whatever crashes in between."""

import lzma
from dataclasses import astuple, replace
from pathlib import Path

import msgpack
import pyarrow as pa
import pytest

from tests.support.logged import bare, kept
from tondo.features.online.blocks import ServedBlock
from tondo.features.online.served import Served
from tondo.serving.models.model import RespondingVersion
from tondo.serving.prediction_logs.records import build_batch_origin, pack_batch, pack_entry
from tondo.serving.prediction_logs.spool import SpoolCommitter, SpoolSink
from tondo.serving.prediction_logs.tables import read_batch

TABLE = "lake.predictions_x"


class Crash(Exception):
    """Stands for the death of the process."""


class KeptTable:
    """A lake of one dict that can die before or after it has kept a batch."""

    def __init__(self) -> None:
        self.batches: dict[str, pa.Table] = {}
        self.crash = ""

    def has_batch(self, table: str, digest: str) -> bool:
        """True if the batch was kept."""
        return digest in self.batches

    def append(self, table: str, records: pa.Table, digest: str) -> None:
        """Keeps a batch, or dies."""
        if self.crash == "before":
            raise Crash
        self.batches[digest] = records
        if self.crash == "after":
            raise Crash

    def values(self) -> list[int]:
        """Every record kept, in order."""
        ids = (batch["request_id"].to_pylist() for batch in self.batches.values())
        return sorted(int(one) for some in ids for one in some)


def spooled(directory: Path, *numbers: int) -> None:
    """Spools one file of records."""
    SpoolSink(directory).write(TABLE, "c", kept(*(bare(str(n), {"n": n}) for n in numbers)))


def test_everything_spooled_is_committed_once(tmp_path: Path) -> None:
    """A commit takes every file, and the next one finds nothing to do."""
    lake = KeptTable()
    spooled(tmp_path, 1, 2)
    spooled(tmp_path, 3)
    committer = SpoolCommitter(tmp_path, lake)
    assert committer.commit().rows == {TABLE: 3}
    assert committer.commit().total == 0
    assert lake.values() == [1, 2, 3]


def test_each_type_of_answer_is_committed_apart(tmp_path: Path) -> None:
    """A family may answer with classes from now on; batches of release 0.1 do not name a type."""
    number, lake = bare("1", {"n": 1}), KeptTable()
    scored = replace(number.scored, predictions=[{"cat": 0.25, "dog": 0.75}])
    classes = replace(
        number, version=RespondingVersion("m", 2, answers="map<str,float>"), scored=scored
    )
    earlier = msgpack.packb(
        astuple(build_batch_origin(number.version, number.plan))[:8]
    ) + pack_entry(number)
    for entry, records in ((number, earlier), (number, kept(number)), (classes, kept(classes))):
        columns = build_batch_origin(entry.version, entry.plan).columns
        SpoolSink(tmp_path).write(TABLE, columns, records)
    SpoolCommitter(tmp_path, lake).commit()
    found = [batch["prediction"].to_pylist() for batch in lake.batches.values()]
    assert sorted(found, key=len) == [[[("cat", 0.25), ("dog", 0.75)]], [0.5, 0.5]]


@pytest.mark.parametrize("crash", ["before", "after"])
def test_a_crash_round_the_append_neither_loses_nor_doubles(tmp_path: Path, crash: str) -> None:
    """After a death before or after the append, the next committer ends with each record once."""
    lake = KeptTable()
    spooled(tmp_path, 1, 2)
    lake.crash = crash
    with pytest.raises(Crash):
        SpoolCommitter(tmp_path, lake).commit()
    lake.crash = ""
    spooled(tmp_path, 3)
    SpoolCommitter(tmp_path, lake).commit()
    assert lake.values() == [1, 2, 3]


def test_a_crash_while_cleaning_up_does_not_double(tmp_path: Path) -> None:
    """Files already deleted after a finished append are not missed."""
    lake = KeptTable()
    spooled(tmp_path, 1)
    spooled(tmp_path, 2)
    lake.crash = "after"
    with pytest.raises(Crash):
        SpoolCommitter(tmp_path, lake).commit()
    lake.crash = ""
    next((tmp_path / TABLE).glob("*.records")).unlink()
    SpoolCommitter(tmp_path, lake).commit()
    assert lake.values() == [1, 2]
    assert list((tmp_path / TABLE).iterdir()) == []


@pytest.mark.parametrize("crash", ["", "before", "after"])
def test_a_file_that_cannot_be_read_holds_nothing_up(
    tmp_path: Path, crash: str, caplog: pytest.LogCaptureFixture
) -> None:
    """It is put aside, and the log says so; a crash meanwhile changes nothing."""
    lake = KeptTable()
    spooled(tmp_path, 1)
    SpoolSink(tmp_path).write(TABLE, "c", b"no records")
    SpoolSink(tmp_path).write(TABLE, "c", kept(replace(bare("3", {"n": 3}), request_id=3)))
    spooled(tmp_path, 2)
    lake.crash = crash
    if crash:
        with pytest.raises(Crash):
            SpoolCommitter(tmp_path, lake).commit()
    lake.crash = ""
    SpoolCommitter(tmp_path, lake).commit()
    assert lake.values() == [1, 2]
    left = [path.suffix for path in (tmp_path / TABLE).iterdir()]
    assert (left, len(caplog.records)) == ([".unreadable"] * 2, 2)
    assert SpoolCommitter(tmp_path, lake).commit().total == 0


def test_a_half_written_file_is_not_seen(tmp_path: Path) -> None:
    """A file gets its name only when it is complete."""
    directory = tmp_path / TABLE
    directory.mkdir()
    (directory / ".0000000001-x-c.records").write_bytes(b"half")
    assert SpoolCommitter(tmp_path, KeptTable()).commit().total == 0


def test_a_table_that_fails_holds_no_other_up(tmp_path: Path) -> None:
    """What a broken table keeps waits in the spool; every other table is committed."""

    class OneBroken(KeptTable):
        def append(self, table: str, records: pa.Table, digest: str) -> None:
            """Refuses the first of the tables."""
            if table < TABLE:
                raise Crash
            super().append(table, records, digest)

    lake = OneBroken()
    SpoolSink(tmp_path).write("lake.predictions_a", "c", kept(bare("9", {"n": 9})))
    spooled(tmp_path, 1, 2)
    with pytest.raises(Crash):
        SpoolCommitter(tmp_path, lake).commit()
    assert lake.values() == [1, 2]
    SpoolCommitter(tmp_path, healed := KeptTable()).commit()
    assert healed.values() == [9]


def test_batches_of_the_first_release_are_read_alike() -> None:
    """It wrote the states and substitutes of every row, also where they are the usual ones."""
    entry = bare("r", {"n": 1})
    plan = replace(entry.plan, outputs=("a", "b"), dtypes=("float", "float"))
    served = Served([1.5, 2.5], ["value"] * 2, ["none"] * 2, {})
    entry = replace(
        entry, plan=plan, scored=replace(entry.scored, served=ServedBlock.from_rows([served]))
    )
    *header, ((at, values, *usual, positions),) = msgpack.unpackb(pack_entry(entry))
    assert usual == [None, None]
    old = msgpack.packb([*header, [[at, values, served.states, served.substitutes, positions]]])
    origin = build_batch_origin(entry.version, entry.plan)
    rows = read_batch(pack_batch(origin, [old]))
    assert rows["states"].to_pylist() == [["value", "value"]]
    assert rows.equals(read_batch(pack_batch(origin, [pack_entry(entry)])))


def test_a_released_batch_that_is_grouped_by_entity_is_read_alike():
    payload = lzma.decompress(
        (Path(__file__).parents[2] / "released/predictions-v2.xz").read_bytes()
    )
    rows = read_batch(payload).drop(["latency_us"]).to_pylist()
    assert [row.pop("request_id") for row in rows] == ["rows"] * 32 + ["groups"] * 32
    assert rows[:32] == rows[32:]
    assert [row["offer__price"] for row in rows[:2]] == [6.25, 7.25]
    assert ["absent" in row["states"] for row in rows[:4]] == [False, False, True, False]
