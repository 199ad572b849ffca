"""The Cassandra online store, the only part of ``features.online`` that uses the driver."""

from tondo.features.online.cassandra.connection import CassandraOptions, Database
from tondo.features.online.cassandra.store import CassandraStore

__all__ = ["CassandraOptions", "CassandraStore", "Database"]
