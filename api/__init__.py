"""The HTTP front end, which serves git clients, REST, and requests from other nodes."""
