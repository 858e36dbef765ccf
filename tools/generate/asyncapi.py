"""Writes ``asyncapi.json`` from ``tools.asyncapi``; a test runs it with ``--check``."""

import json

from tools.asyncapi import document
from tools.generate.pages import DOCS, write_or_check

PAGE = DOCS / "asyncapi.json"


def main() -> int:
    return write_or_check(PAGE, json.dumps(document(), indent=2, ensure_ascii=False) + "\n")


if __name__ == "__main__":
    raise SystemExit(main())
