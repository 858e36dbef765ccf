"""Five nodes on an imperfect network, in network namespaces.

The nodes keep three copies, and have TLS and DNS names, but no broker. A router between them limits
their links or drops packets, while the clients' links stay perfect. Stock git and git-lfs work over
HTTPS and SSH, through a voter and through a node that forwards. A case fails in these events:

- A request fails, or takes over a minute. Only the long outage excuses that, or a sick node that
  also fails ``/readyz``. One forwarded request may also be lost in the black hole, or when a
  firewall forgets its connection.
- An acknowledged push is missing, or a refused one is visible.
- On thin or lossy links, the nodes send more than four times what the clients pushed, plus what
  they read and 200 kB a second.
- ``doctor`` does not end in time or does not name the fault, or a fault struck no packet.
"""
