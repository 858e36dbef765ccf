"""Large transfers with clients that misbehave, observed from outside the nodes."""
