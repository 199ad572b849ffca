"""The Apache Iceberg implementation of the lake."""

from tondo.features.offline.iceberg.lake import IcebergLake, LakeFile, StagedFiles, copy_lake
from tondo.features.offline.iceberg.tables import iceberg_bucket

__all__ = ["IcebergLake", "LakeFile", "StagedFiles", "copy_lake", "iceberg_bucket"]
