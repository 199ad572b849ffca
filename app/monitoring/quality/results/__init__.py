"""Results of the monitoring operations. Times are RFC 3339 in UTC unless stated otherwise."""
