"""This package models a run: its arguments, request, results and record, and the operations that span several runs."""
