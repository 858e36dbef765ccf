"""The commands for webhooks and push mirrors."""
