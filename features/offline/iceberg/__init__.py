"""The Apache Iceberg implementation of the lake."""

from tondo.features.offline.iceberg.lake import IcebergLake, copy_lake
from tondo.features.offline.iceberg.staging import LakeFile, StagedFiles
from tondo.features.offline.iceberg.tables import iceberg_bucket

__all__ = ["IcebergLake", "LakeFile", "StagedFiles", "copy_lake", "iceberg_bucket"]
