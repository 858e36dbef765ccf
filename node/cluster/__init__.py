"""Keeps the copies of each repository equal, complete, and on the right nodes.

It runs the protocol, talks to the peers, and repairs, moves and repacks what they store. It decides
nothing about clients' rights or pull requests.

It may import ``config``, ``records``, ``common`` and ``protocol``. It reaches the disk and the
transport only through the interfaces in ``common/ports``.
"""
