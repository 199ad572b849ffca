"""External tables that Tondo reads in place, with one module per system."""
