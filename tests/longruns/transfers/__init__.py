"""Large transfers with clients that misbehave, observed from outside the nodes.

The run has four phases:

- ``crowd``: of 300 clients, a fifth each stall, crawl, close the connection, reset it, or are
  steady. Those that stall must be dropped, and those that crawl must complete.
- ``tls``: clients update their TLS keys during a transfer. Others have a bit flipped, before or
  after encryption.
- ``disk``: a bit flips in a stored large file, which the node must notice and replace.
- ``huge``: a file of 4 GiB is uploaded and downloaded. Every node must stay below 250 MB.

Afterwards, no node may hold a descriptor of a transfer. Each must have stayed within 100 threads,
and must stop when asked.
"""
