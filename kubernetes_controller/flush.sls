#!yaml
# Internal. Flushes the file systems at the end of a state run, so that its changes survive a power cut. Salt's own states do not
# flush, so every SLS that writes to a controller includes this one.
# Include it before any other SLS. Otherwise another SLS includes it first, and a `require: sls` on that one runs the flush early.

All changes are on disk:
  k8s_sls.flushed:
    - order: last
