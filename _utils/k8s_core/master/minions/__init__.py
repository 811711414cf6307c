"""Jobs on minions, their Salt keys, the formula on the file server, and what the pillar declares."""
