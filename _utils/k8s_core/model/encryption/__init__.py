"""The configuration of encryption at rest."""
