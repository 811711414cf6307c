"""Certificates, keys and kubeconfigs as files."""
