"""Formats sizes for people."""

lazy from humanize import naturalsize  # most commands show no size


def decimal_size(size_bytes: float) -> str:
    """Formats a size, for example as ``512 bytes`` or ``1.5 MB``."""
    return naturalsize(size_bytes).replace("Byte", "byte")


def size_text(size_bytes: int) -> str:
    """Formats a quota in the units in which it is set, for example as ``1.5 MiB``."""
    return naturalsize(size_bytes, binary=True, format="%.4g").replace("Byte", "byte")
