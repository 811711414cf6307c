#!yaml
# Salt's own states flush nothing. Every SLS that writes includes this one, so that its changes survive a power cut.
# It must be the first include: `require: sls` also waits for what that SLS was the first to include, which would run it early.

All changes are on disk:
  k8s_sls.flushed:
    - order: last
