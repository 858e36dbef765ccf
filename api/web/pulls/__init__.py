"""The pages of pull requests. They hold no decisions: the service makes them."""
