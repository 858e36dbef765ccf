"""Writes ``openapi.json`` from the application, or compares it with ``--check``.
Nothing in the document depends on a node."""

from api.app import bare_app
from api.rest.openapi import text
from tools.generate.pages import DOCS, write_or_check

PAGE = DOCS / "openapi.json"


def main() -> int:
    return write_or_check(PAGE, text(bare_app()))


if __name__ == "__main__":
    raise SystemExit(main())
