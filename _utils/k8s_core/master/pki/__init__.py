"""The master's CAs, keys and certificates, and their rotation."""
