"""Tests which deletion vectors apply to which data files. PyIceberg cannot write them."""

import struct
from collections import Counter

import orjson
from pyiceberg.io.pyarrow import PyArrowFileIO
from pyiceberg.manifest import DataFile, DataFileContent, FileFormat, ManifestEntry
from pyiceberg.typedef import Record
from pyroaring import BitMap

from tondo.features.offline.external.iceberg_deletes import match_deletes, with_deleted_positions


class CountingIO(PyArrowFileIO):
    def __init__(self):
        super().__init__()
        self.opens = Counter()

    def new_input(self, location):
        self.opens[location] += 1
        return super().new_input(location)


def entry(path, number, content=DataFileContent.DATA, format=FileFormat.PARQUET):
    file = DataFile.from_args(
        content=content, file_path=str(path), file_format=format, partition=Record()
    )
    file.spec_id = 0
    return ManifestEntry.from_args(sequence_number=number, data_file=file)


def puffin(path, number, rows_by_file):
    """Writes a vector for each data file, and returns their entries."""
    body, blobs = b"PFA1", []
    for name, rows in rows_by_file.items():
        vector = bytes.fromhex("d1d33964") + struct.pack("<QI", 1, 0) + BitMap(rows).serialize()
        blob = len(vector).to_bytes(4, "big") + vector + bytes(4)
        place = {"offset": len(body), "length": len(blob), "snapshot-id": 1, "sequence-number": 1}
        properties = {"referenced-data-file": name}
        blobs.append({"type": "deletion-vector-v1", "fields": [], "properties": properties} | place)
        body += blob
    footer = orjson.dumps({"blobs": blobs})
    path.write_bytes(body + b"PFA1" + footer + struct.pack("<II", len(footer), 0) + b"PFA1")
    return [entry(path, number, DataFileContent.POSITION_DELETES, FileFormat.PUFFIN)] * len(blobs)


def test_a_vector_applies_only_to_its_file_and_is_decoded_once(tmp_path):
    first, second, io = tmp_path / "1.puffin", tmp_path / "2.puffin", CountingIO()
    entries = [
        *(entry(name, 1) for name in "abcd"),
        *puffin(first, 2, {"a": [0], "b": [1, 2], "added again": [0]}),
        *puffin(second, 3, {"c": [7]}),
        entry("added again", 4),
    ]
    tasks = match_deletes(io, entries)
    assert [len(task.delete_files) for task in tasks] == [1, 1, 1, 0, 0]
    deleted = [
        [row for rows in positions for row in rows.to_pylist()]
        for _, positions in with_deleted_positions(io, tasks)
    ]
    assert deleted == [[0], [1, 2], [7], [], []]
    assert io.opens == {str(first): 2, str(second): 2}  # the footer, then the vectors
