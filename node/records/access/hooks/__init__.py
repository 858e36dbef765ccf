"""The records of webhooks and push mirrors, and the rights with which they read."""
