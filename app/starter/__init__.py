"""``tondo init`` and ``tondo deploy``: from tables or a template to a served model."""
