"""Copies repositories from a cluster to plain git mirrors on the local disk.

    repository.py          one live repository, with its large files and releases
    by_id.py               one repository that git cannot fetch
    all_repositories.py    all that the caller may read

They block, and raise ``CommandError`` and ``NodeSilent``. Progress goes to the caller's
``Reporter``. Nothing is imported here, so that the usual export need not load ``node.cli.backup``.
"""
