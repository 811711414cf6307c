"""This package models rotatable keys, encryption at rest, certificate requests, and who has power over a cluster."""
