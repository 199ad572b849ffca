"""The online store on a Redis Cluster, sharded by entity.

Each piece (a tail's layer or a partition's head) is split into a fixed number of shards, one hash
each. All of an entity's cells are in the same slot. Every command has a single key, so it keeps
working while that slot is migrated.

A node can lose its data alone, or be replaced by a replica that lags behind. It cannot tell that
itself, so every shard also stores what the others must contain: the view's record and the offsets
that its heads have reached. A read consults at least two nodes, and reports any gap as damage.
"""
