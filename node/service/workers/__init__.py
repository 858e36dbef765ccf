"""Worker processes that read repository content, so that a malicious file cannot stop the node from
voting."""
