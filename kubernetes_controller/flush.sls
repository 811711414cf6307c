#!yaml
# Salt's own states flush nothing. Every SLS that writes includes this one, so that its changes survive a power cut.

All changes are on disk:
  k8s_sls.flushed:
    - order: last
