"""Feature discovery: listing, search and lineage."""
