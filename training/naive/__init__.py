"""Naive rules, which predict a row from earlier labels, such as "the same as yesterday"."""
