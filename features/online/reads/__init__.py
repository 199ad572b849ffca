"""The steps of an online read: keys, cached cells, and the values computed from them."""
