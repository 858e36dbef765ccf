"""Marks fields that do not exist at level 1. Unset fields are not encoded, so level 1 messages and
rows stay identical (U2).

``UNSET`` is falsy, like ``None``. The protocol imports only these declarations from msgspec, and
encodes nothing itself.
"""

from msgspec import UNSET, Struct, field
from msgspec import UnsetType as Unset

__all__ = ["UNSET", "Struct", "Unset", "field"]
