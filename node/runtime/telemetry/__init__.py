"""A node's telemetry: metrics on a separate port, and transactions as spans.
No push waits for telemetry (W4)."""
