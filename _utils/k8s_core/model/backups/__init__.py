"""This package models backups, their transfer, a restore, and the extraction of objects."""
