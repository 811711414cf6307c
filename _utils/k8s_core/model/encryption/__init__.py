"""This package models the configuration of encryption at rest."""
