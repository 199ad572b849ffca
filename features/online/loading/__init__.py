"""The steps of a materialization: full and incremental loads of a view's tail."""
