"""What a node does for its clients, its peers and the servers that it notifies.

A service checks rights, reads what it needs, lets ``records`` decide, and writes the result through
``cluster``. The front ends call the services that ``facade.py`` lists.

It may import ``cluster``, ``config``, ``records``, ``common`` and ``protocol``. It reaches the disk
only through the interfaces in ``common/ports``.
"""
