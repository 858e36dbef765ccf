"""The administration pages: accounts, groups and webhooks. They call the same services as REST."""
