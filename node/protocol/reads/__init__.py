"""When a node may serve a read: linearizable, or with bounded staleness."""
