"""Writes ``openapi.json`` from the application, or compares it with ``--check``. Nothing in the document depends on a node."""

import sys
from pathlib import Path

from api.app import bare_app
from api.rest.openapi import text

PAGE = Path(__file__).with_name("openapi.json")


def main() -> int:
    made = text(bare_app())
    if "--check" in sys.argv:
        return int(not PAGE.exists() or PAGE.read_text() != made)
    PAGE.write_text(made)
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
