"""Writes ``openapi.json`` from the application, or compares it with ``--check``.
Nothing in the document depends on a node."""

from pathlib import Path

from api.app import bare_app
from api.rest.openapi import text
from tools.generated import write_or_check

PAGE = Path(__file__).with_name("openapi.json")


def main() -> int:
    return write_or_check(PAGE, text(bare_app()))


if __name__ == "__main__":
    raise SystemExit(main())
