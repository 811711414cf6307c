"""Configuration, what nodes report, requests and results. No Salt and no I/O."""
