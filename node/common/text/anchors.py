"""Derives the anchors of a document's headings, as GitHub does."""

import unicodedata
from collections import Counter


class Anchors:
    def __init__(self) -> None:
        self._counts = Counter[str]()

    def add(self, heading: str) -> str:
        """Returns the anchor of the document's next heading. A repeated one gets a number."""
        kept = (
            each
            for each in heading.lower()
            if each in " -_" or unicodedata.category(each)[0] in "LMN"
        )
        anchor = "".join(kept).replace(" ", "-")
        earlier = self._counts[anchor]
        self._counts[anchor] += 1
        return f"{anchor}-{earlier}" if earlier else anchor
