"""Manages webhooks and push mirrors. ``node/hooks`` sends what they ask for."""
