"""The program that runs inside a function's process.

These modules import neither Tondo nor any library that the function does not use. They are loaded
under another package name, so they import each other with relative imports.
"""
