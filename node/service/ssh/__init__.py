"""The SSH transport. Each connection has its own process, so that encryption cannot stall voting.
Policy stays in the node."""
