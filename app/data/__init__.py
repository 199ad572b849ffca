"""Feature data: ingestion, joins, training sets, materialization and the lake."""
