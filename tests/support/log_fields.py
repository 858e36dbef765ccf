"""Lists the JSON type of each log field. Elasticsearch rejects a line that changes a field's type,
so types must be stable.

Every test cluster's logs are checked when the cluster stops. Unlisted fields must be strings or
lists of strings.
"""

import json
import re
from collections.abc import Iterator
from pathlib import Path

NUMBERS = """again_in_s behind_s bytes bytes_before bytes_per_s connections count incarnation
members ms number pause_s refs repositories requests seconds sent_bytes status times together
together_max tries unsynced version"""

TYPES = (
    dict.fromkeys(NUMBERS.split(), "number")
    | dict.fromkeys(("limited", "rejoins", "set_aside", "up"), "truth")
    | {"swept": "object"}
)

_SECRET = re.compile(r"gq[a-z]_[\w.-]{20}|whsec_\w|eyJ[\w-]{10,}\.eyJ|://[^/\s:@]+:[^/\s@*…]+@")
"""Matches a token, a webhook's secret, a JWT, or a password in a URL."""

_NAMES = {bool: "truth", int: "number", float: "number", str: "text", dict: "object", list: "list"}


def flaws(log: Path) -> Iterator[str]:
    for text in log.read_text(errors="replace").splitlines() if log.is_file() else ():
        if _SECRET.search(text):
            yield f"a secret: {text}"
        try:
            line = json.loads(text)
        except ValueError:
            continue  # skip the output of a crashing process, or a line truncated by a full disk
        for name, value in line.items() if isinstance(line, dict) else ():
            found = {
                _NAMES[type(each)]
                for each in (value if isinstance(value, list) else [value])
                if each is not None
            }
            wanted = TYPES.get(name, "text")
            if found - {wanted}:
                yield f"{name} is no {wanted} (tests/support/log_fields.py): {text}"
