"""Writes ``asyncapi.json`` from ``tools.asyncapi``; a test runs it with ``--check``."""

import json
from pathlib import Path

from tools.asyncapi import document
from tools.generated import write_or_check

PAGE = Path(__file__).with_name("asyncapi.json")


def main() -> int:
    return write_or_check(PAGE, json.dumps(document(), indent=2, ensure_ascii=False) + "\n")


if __name__ == "__main__":
    raise SystemExit(main())
