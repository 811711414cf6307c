"""This package models what controllers report: their status, scheduled tasks, and the causes of problems."""
