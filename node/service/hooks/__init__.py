"""Manages webhooks and push mirrors. ``node/service/delivery`` sends what they ask for."""
