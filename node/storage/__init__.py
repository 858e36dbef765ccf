"""The disk and the bucket: the journal, repositories in git's format, and large files.

It implements the interfaces in ``common/ports``. Within a node, only ``runtime`` imports it.

It may import ``cluster``, ``config``, ``records``, ``common`` and ``protocol``.
"""
