"""Webhooks: tells receivers how repositories have moved. It reads the journal afterwards, so no push waits for it."""
