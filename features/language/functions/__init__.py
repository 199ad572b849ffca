"""The functions of the expression language, one module for each family. See ``registry``."""
