"""Resources as data: their kinds, specs, statuses and names, and the database that holds them."""
