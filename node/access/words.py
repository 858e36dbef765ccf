"""Splits a repository's description and topics into words, and derives the keys under which the index lists them.

A key is the start of a word, so that a search for "deploy" also finds "deployment". The repository's visibility is part of the
term's text. A search can therefore read the terms of public repositories without touching those of private ones.
"""

import re
from unicodedata import normalize

from node.access.records import RepositoryRecord

KEY_LETTERS = 5
"""The number of letters in a key. A shorter word, or one with a digit, is found only by the whole word."""

_UNSPACED = "\u3040-\u30ff\u3400-\u9fff"
"""Chinese and Japanese put no spaces between words, so each of their characters counts as a word."""
_WORD = re.compile(rf"[{_UNSPACED}]|[^\W_{_UNSPACED}]+")


def words_of(text: str) -> list[str]:
    return _WORD.findall(normalize("NFKC", text).casefold())


def key_of(word: str) -> str:
    return word[:KEY_LETTERS] if word.isalpha() else word


def term_text(visibility: str, key: str) -> str:
    return f"{visibility[:2]}:{key}"


def term_texts(record: RepositoryRecord) -> set[str]:
    """Returns the texts of a repository's ``Term.WORD`` terms."""
    return {term_text(record.visibility, key_of(word)) for word in words_of(" ".join((record.about, *record.topics)))}
