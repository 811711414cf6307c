"""Runs jobs on minions, manages their Salt keys, and reads the formula and the pillar."""
