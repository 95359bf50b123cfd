"""The client for threads, with blocking sockets."""
