"""``tondo init`` and ``tondo deploy``, which create and deploy a starter project."""
