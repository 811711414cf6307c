"""This package turns the pillar as it was written into its canonical form, merged over the defaults."""
