"""Cache entries for cells that a test has packed itself."""

from tondo.features.online.reads.entries import CachedEntity, Coverage


def entry_of(cells, reader):
    return CachedEntity(tuple(cells), Coverage(reader.slots))
