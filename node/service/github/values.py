"""How GitHub's JSON spells times and paths."""

import time
from typing import Any
from urllib.parse import quote

Json = dict[str, Any]


def timestamp(seconds: int) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(seconds))


def escaped(path: str) -> str:
    return quote(path, errors="surrogateescape")
