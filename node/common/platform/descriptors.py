"""Fits a node's connections and its limit of open files to each other.

A node that has run out of descriptors cannot accept its peers or open a repository. So it refuses
the clients for which it has too few.
"""

import resource

DESCRIPTORS = 8192
"""The least that a node asks for. The usual default is 1,024."""
RESERVED = 512
"""For the journal, git's pipes, stored answers, SSH, refused clients and connections to peers."""
PER_CONNECTION = 4
"""The socket, and a file or a voter's socket. A transfer thread has a duplicate of each."""
CONNECTIONS_MIN = 32
"""Peers need connections too, so a lower limit would only stop the node in another way."""


def raise_file_limit(connections: int = 0) -> None:
    """Raises the limit of open files to suffice for ``connections``, if the system allows that."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = max(DESCRIPTORS, needed_for(connections))
    if hard != resource.RLIM_INFINITY:
        wanted = min(wanted, hard)
    if soft != resource.RLIM_INFINITY and soft < wanted:
        resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))


def needed_for(connections: int) -> int:
    return RESERVED + PER_CONNECTION * connections


def connections_that_fit(wanted: int) -> int:
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft == resource.RLIM_INFINITY:
        return wanted
    return min(wanted, max((soft - RESERVED) // PER_CONNECTION, CONNECTIONS_MIN))
