"""The other nodes: how to query them, which are alive, and which incarnation of a node an answer
comes from."""
