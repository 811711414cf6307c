"""This package lists the phases of each workflow, in their order. It decides nothing."""
