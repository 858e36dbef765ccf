"""Marks optional fields. Unset fields are not encoded, so a new field changes no stored row, digest
or signature (U2).

``UNSET`` is falsy, like ``None``. The protocol imports only these declarations from msgspec, and
encodes nothing itself.
"""

from msgspec import UNSET, Struct, field
from msgspec import UnsetType as Unset

__all__ = ["UNSET", "Struct", "Unset", "field"]
