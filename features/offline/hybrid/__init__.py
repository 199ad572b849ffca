"""Sources whose older events are in an external table, and whose newer ones come from a stream."""
