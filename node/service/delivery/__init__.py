"""Sends webhooks, push mirrors and mail.
Events are read from the journal, so no push waits for them."""
