"""``tondo restore``: brings back a backup, without what has been erased since."""
