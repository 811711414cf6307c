"""These are the tests of the formula. README.md says how to run them."""
