"""Fields that level 1 does not have. They are not encoded while unset, so its messages and rows keep their bytes (U2).

``UNSET`` is false, like ``None``. The protocol takes only these declarations from msgspec, and encodes nothing itself.
"""

from msgspec import UNSET, Struct
from msgspec import UnsetType as Unset

__all__ = ["UNSET", "Struct", "Unset"]
