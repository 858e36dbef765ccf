"""The temporary refs of an import or a restore that needs several pushes. To the protocol they are ordinary refs."""

INCOMPLETE_PREFIXES = "refs/gitquorum/incomplete/", "refs/notes/gitquorum/incomplete/"
"""A repository is half imported or half restored while it has such a ref. The next part of the name is ``import`` or
``restore``. The second prefix is for cluster level 1, which accepts only branches, tags and notes."""

PIECES_PREFIXES = "refs/gitquorum/pieces/", "refs/notes/gitquorum/pieces/"
"""These refs hold the pieces of a large update to an existing repository, which does not count as incomplete meanwhile."""

TEMPORARY_PREFIXES = (*INCOMPLETE_PREFIXES, *PIECES_PREFIXES)
