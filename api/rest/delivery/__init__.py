"""The routes for what a cluster sends to other servers: webhooks, push mirrors and mail."""
