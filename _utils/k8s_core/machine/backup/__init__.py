"""This package takes, records and transfers backups on a controller."""
