"""How a backup is taken, recorded and transferred."""
