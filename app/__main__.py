"""The entry point for ``python -m tondo`` when Tondo is installed from a wheel."""

from tondo.app.cli import main

if __name__ == "__main__":
    main()
