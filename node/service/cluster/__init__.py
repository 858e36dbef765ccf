"""The cluster as a subject of requests: its nodes and status, routing, and the requests of peers."""
