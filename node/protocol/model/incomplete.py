"""The temporary refs of an import or a restore that needs several pushes. To the protocol they are ordinary refs."""

INCOMPLETE_PREFIXES = "refs/gitquorum/incomplete/", "refs/notes/gitquorum/incomplete/"
"""A ref with one of these prefixes marks an unfinished import or restore. The next part of the ref's name is ``import`` or
``restore``. The second prefix is for cluster level 1, which accepts only branches, tags and notes."""

PIECES_PREFIXES = "refs/gitquorum/pieces/", "refs/notes/gitquorum/pieces/"
"""Prefixes of the refs that hold the pieces of a large update. These refs do not mark the repository as incomplete."""

TEMPORARY_PREFIXES = (*INCOMPLETE_PREFIXES, *PIECES_PREFIXES)
