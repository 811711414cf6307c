"""This package has what the master and the machines both use: files, programs, the network, Salt and waiting."""
