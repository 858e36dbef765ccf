"""What a node tells about itself: metrics on a port of their own, and transactions as spans. No push waits for it (W4)."""
