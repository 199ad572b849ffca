"""The methods that operations declare. ``make docs`` lists them in ``methods.pyi``."""

from tondo.app.client.declarations import method_names
from tondo.app.client.signatures import declared_method

DeclaredMethods = type(
    "DeclaredMethods", (), {name: declared_method(name) for name in method_names()}
)
