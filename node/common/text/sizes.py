"""Formats sizes in human-readable units."""

from node.common.text.wording import counted


def size_text(size_bytes: int) -> str:
    """Formats a size, for example as ``512 bytes`` or ``1.5 MiB``."""
    for power, unit in ((4, "TiB"), (3, "GiB"), (2, "MiB"), (1, "KiB")):
        if size_bytes >= 1024**power:
            return f"{round(size_bytes / 1024**power, 2):g} {unit}"
    return "1 byte" if size_bytes == 1 else f"{size_bytes} bytes"


def decimal_size(size_bytes: int) -> str:
    """Formats a size, for example as ``512 B`` or ``1.5 MB``."""
    if size_bytes >= 10**6:
        return f"{size_bytes / 1e6:,.1f} MB"
    return f"{size_bytes / 1e3:.0f} kB" if size_bytes >= 1000 else f"{size_bytes} B"


def megabytes(size_bytes: int) -> str:
    return f"{size_bytes / 1e6:.1f} MB"


def short_size(count: float) -> str:
    """Formats a size for a page, for example as ``512 bytes``, ``1.5 KB`` or ``15 KB``."""
    if count < 1000:
        return counted(int(count), "byte")
    for unit in ("KB", "MB", "GB", "TB"):
        count /= 1000
        if count < 999.5 or unit == "TB":
            break
    return f"{count:.1f} {unit}" if count < 9.95 else f"{count:,.0f} {unit}"
