"""The words with which the page and the commands say what a search has not covered."""

from node.common.answers.search import SkippedFiles
from node.common.text.wording import counted

UNCOVERED = {
    "indexing": "is still being indexed",
    "unavailable": "cannot be searched now",
    "timeout": "took too long",
}
UNCOUNTED = "Binary and large files are left out, and not all of them have been counted."
"""A count of 0 would otherwise read as if no file had been left out."""


def skipped_sentence(skipped: SkippedFiles, bytes_max: int = 0, is_partial: bool = False) -> str:
    """Returns an empty string if no file was left out."""
    limit = f"above {bytes_max >> 20} MiB" if bytes_max else "above the size limit"
    counts = {
        counted(skipped["binary"], "binary file"): skipped["binary"],
        f"{counted(skipped['too_large'], 'file')} {limit}": skipped["too_large"],
        f"{counted(skipped.get('lfs', 0), 'file')} in Git LFS": skipped.get("lfs", 0),
    }
    parts = [words for words, count in counts.items() if count]
    if not parts:
        return ""
    return f"Not searched: {'at least ' if is_partial else ''}{', '.join(parts)}."
