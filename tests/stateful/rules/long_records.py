"""Repositories with so many tokens that these are stored outside their record.
``settings`` compares them with the model."""

import time

from node.records.access.credentials.tokens import sha256_of
from node.records.access.parts import INLINE_MAX
from tests.stateful.rules import rule


@rule(2)
def change_many_tokens(s):
    """Gives a repository many tokens. If it has them already, replaces a few, or revokes all."""
    name, repository = s.repository()
    old = repository.settings.get("tokens", {})
    if old and s.chance(0.3):
        patch = None
    else:
        labels = (f"job-{next(s.numbers)}" for _ in range(2 if old else INLINE_MAX + 1))
        patch = dict.fromkeys(sorted(old)[:2]) | {
            label: {"sha256": sha256_of(label)} for label in labels
        }
    s.must("PATCH", "/access", {name: {"tokens": patch}})
    maker = {"by": s.read("/whoami")["name"]}
    repository.settings["tokens"] = {
        label: maker | token for label, token in (old | (patch or {})).items() if token
    }
    repository.set_at["tokens"] = time.time()
    if patch is None:
        del repository.settings["tokens"]
    time.sleep(0.1)
