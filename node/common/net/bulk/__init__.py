"""Moves large bodies in transfer threads, so that the event loop only decides about them.

Once a body exceeds 512 KiB or comes from a file, its connection is lent to a *pump* in one of up to
four threads. The pump reads, writes and encrypts. Pumps serve clients, forwarding, downloads from
peers, git's pipes and the output to an SSH process.

- One thread at a time uses a TLS state. A connection moves between the loop and a pump only when
  its output is written (``holder.py``).
- A slow client occupies no thread. Each thread polls its sockets, and serves them in turns.
- A vote never queues behind a transfer, because messages between nodes stay on the loop.
- A slow disk occupies no transfer thread, because a pump reads only from the page cache.
- A slow transfer does not count as stalled. Progress is what TCP has delivered, and only the node
  that holds the client's connection judges it (``node/common/net/pace.py``).
- A damaged large file is never complete. The pump hashes the bytes that it sends, and the last
  piece waits for the result.
- Memory is bounded. A pump encrypts 128 KiB at a time, and reads ahead by its share of 8 MiB.

Chunked requests, traffic with a bucket or a push mirror's large-file server, and pushes over SSH
stay on the loop.
"""
