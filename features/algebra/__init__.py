"""The aggregation algebra (empty, add, merge, finish) shared by batch, streaming and serving."""
