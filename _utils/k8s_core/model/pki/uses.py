"""This module names the uses of a file with keys or certificates."""

# A SERVER_AUTHORITY may also be the server's self-signed certificate instead of a CA.
AUTHORITY, SERVER_AUTHORITY, CERTIFICATE = "authority", "server authority", "certificate"
PUBLIC_KEY, PRIVATE_KEY, SECRET = "public key", "private key", "secret"
