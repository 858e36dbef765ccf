"""Every external interface of a node as a ``typing.Protocol``: clock, randomness, keys, transport,
journal and objects.

Adapters implement them (``node.storage``, ``broker``), tests use fakes, and
``node.runtime`` depends only on the protocols. Adapters translate foreign exceptions into
those of ``errors.py``.
"""
