"""Agrees to reuse names, for the tests and harnesses whose subject is what happens afterwards."""

import re

_NAMING = re.compile(r"POST (/repos|/[^?]*/rename|/-/trash/[^?]*/undelete)|PATCH /access")


def reusing(method: str, path: str) -> str:
    """Adds ``reuse_name`` to a request that may give a name away."""
    return f"{path}?reuse_name=true" if _NAMING.fullmatch(f"{method} {path}") else path
