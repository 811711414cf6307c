"""This package derives certificates, downloads, schedules and the files of nodes from the merged pillar."""
