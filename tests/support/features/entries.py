"""Cache entries for cells that a test has packed itself."""

from tondo.features.online.reads.cache import CachedEntity


def entry_of(cells, reader):
    return CachedEntity(tuple(cell._data for cell in cells), reader.slots)
