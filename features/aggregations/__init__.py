"""One file for each aggregation, with its function and its ``KIND``. See ``aggregation_kinds``."""
