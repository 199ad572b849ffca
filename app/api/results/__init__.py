"""Results of the routes that belong to no subject."""
