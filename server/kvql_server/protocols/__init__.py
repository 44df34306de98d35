"""The code that gRPC, the Redis port and stores in process share: logins, statements as text, and answers."""
